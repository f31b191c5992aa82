package exportcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

const exportHelp = `export writes the records for a period to a new file. Name the file NAME.csv for a spreadsheet, or
NAME.jsonl for one JSON object per line. Without --operation, it exports all operations.

A record belongs to the period in which it finished. Unfinished records have no end time, so by default
they are only counted. --unfinished includes all of those that started before the end of the period.

With --operation and --unfinished, and without a period, --tenant or --remove, a .jsonl file ends with
the line {"total_records":N} unless it is empty or a record is unreadable. import requires that line.

The output is written to FILE.partial and renamed only when it is complete. To continue an interrupted
export, run the same command with --resume. If a record is unreadable, export reports it, writes the
other records and exits with 3.

An empty period is not an error. However, if no record in any period matches --operation, --tenant or
--label, export writes the file, prints the names that it did find, and exits with 4.

Once the file is complete, --remove deletes exported records from the table if they have expired. The
others are kept, because they are still needed to detect duplicates. A record whose downstream keys were
voided at the provider never expires. Instead, once its dedupe window has passed, --remove deletes its
result, labels and ids, and later duplicates get no result. --remove makes two requests per record, one
at a time, and processes at most 500 records per second, or a tenth of --rate if that is set.

A table's TTL deletes records within days of their expiry, so export at least once per window. export
scans the whole table, which costs half a read unit per 4 KiB. The rows are in no particular order. See
docs/reconciliation.md for the columns.`

// An exportCmd is one run of the export command, which copies records to a file for accounting or archiving. It scans
// the table into a partial file, saving checkpoints for --resume, and renames the file when the scan is complete. With
// --remove, it then reads the file back and prunes the exported records.
//
// A finished record normally expires after its window: the time for which duplicates must be recognized, 29 days by
// default. See [exportCmd.pruneRecord] for the records that never expire.
//
// Invariants:
//   - A file that has its final name is complete and is never overwritten.
//   - Nothing is removed from the table until that file is on disk, so losing a partial file loses no data.
type exportCmd struct {
	*app
	exportOptions

	path   string
	rate   cmdflag.ReadRate
	resume bool
	remove bool
	actor  triage.Actor

	checkpoint        exportCheckpoint
	removed, stripped int
}

// exportOptions holds the flags that determine the file's contents. A resumed run must use the same values.
type exportOptions struct {
	scope             triage.Scope
	from, to          time.Time
	olderThan         time.Duration
	includeUnfinished bool
	withResult        bool
	labels            []string
	perStep           bool // write one row per dedupe.Step, or per iteration for a step that runs in a loop
}

func (a *app) newExportCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "export FILE", Short: "Export the records for a period as CSV or JSON lines", Long: exportHelp,
		Example: `  claimonce export -o refund --from 2026-06-01 --to 2026-06-02 --label amount --result june-1.csv
  claimonce export -o refund --from 2026-06-01 --to 2026-06-02 --unfinished june-1.jsonl
  claimonce export --older-than 7d --result --remove until-june.jsonl`,
	}
	e := &exportCmd{app: a}
	e.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return exit.Usagef("specify one output file, such as refunds.csv or refunds.jsonl")
		}
		e.path = args[0]
		if err := e.checkFlags(); err != nil {
			return err
		}
		if err := a.DB.Connect(cmd.Context()); err != nil {
			return err
		}
		return e.export(cmd.Context())
	}
	return cmd
}

func (e *exportCmd) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	e.AddScopeFlags(cmd, &e.scope)
	f.Var((*cmdflag.Time)(&e.from), "from", "only records that ended at or after this time or UTC date")
	f.Var((*cmdflag.Time)(&e.to), "to", "only records that ended before this time or UTC date")
	cmdflag.DurationVar(f, &e.olderThan, "older-than",
		"end the period this long ago, such as 48h or 7d; an alternative to --to")
	f.BoolVar(&e.includeUnfinished, "unfinished", false,
		"also write unfinished records that started before the end of the period")
	f.BoolVar(&e.withResult, "result", false,
		"also write results, outbox messages, provider ids and past errors, which may be personal data")
	f.StringSliceVar(&e.labels, "label", nil, "CSV: add a column for the label with this `name`; repeatable")
	f.BoolVar(&e.perStep, "per-step", false, "CSV: write one row for each step or iteration, with its key")
	f.BoolVar(&e.resume, "resume", false, "resume an interrupted export from its partial file")
	f.BoolVar(&e.remove, "remove", false, "delete expired records once the file is complete; needs --result and .jsonl")
	e.rate.AddFlag(cmd)
	e.DB.AddActorFlags(cmd, &e.actor, "`text` for the audit trail of --remove")
}

func (e *exportCmd) isCSV() bool { return strings.EqualFold(filepath.Ext(e.path), ".csv") }

func isJSONLinesFile(path string) bool { return strings.EqualFold(filepath.Ext(path), ".jsonl") }

func (e *exportCmd) checkFlags() error {
	switch {
	case !e.isCSV() && !isJSONLinesFile(e.path):
		return exit.Usagef("the file name must end in .csv or .jsonl, which selects the format")
	case !e.isCSV() && (len(e.labels) > 0 || e.perStep):
		return exit.Usagef("--label and --per-step are for CSV only; JSON lines always include all labels and steps")
	case e.olderThan > 0 && !e.to.IsZero():
		return exit.Usagef("use either --to or --older-than, not both")
	case e.remove && (e.isCSV() || !e.withResult):
		return exit.Usagef("--remove needs --result and a .jsonl file, because any other export omits data")
	}
	return nil
}

func (e *exportCmd) export(ctx context.Context) error {
	file, err := e.openPartialFile(ctx)
	if err != nil {
		return err
	}
	if err := e.scanIntoFile(ctx, file); err != nil {
		return file.closeWithResumeHint(err)
	}
	if e.hasWholeOperation() {
		if err := file.appendTotal(e.checkpoint.Written); err != nil {
			return file.closeWithResumeHint(err)
		}
	}
	if err := file.finalize(); err != nil {
		return err
	}
	if e.remove {
		err = e.removeExported(ctx)
	}
	err = errors.Join(err, e.printSummary())
	if err == nil && e.checkpoint.Corrupt > 0 {
		return exit.Rejectedf("%s is missing %s; for details, run \"claimonce doctor\" and \"inspect\"", e.path,
			termtext.Pluralize(e.checkpoint.Corrupt, "unreadable record"))
	}
	return cmp.Or(err, e.checkScopeForTypos())
}

// hasWholeOperation reports whether the scan has written all the records of one operation, in a form that import can
// read. Records that an earlier --remove archived don't count as missing, because their window has passed.
func (e *exportCmd) hasWholeOperation() bool {
	oneOperation := e.scope.Operation != "" && e.scope.Tenant == ""
	unfiltered := e.includeUnfinished && e.from.IsZero() && e.checkpoint.To.IsZero()
	allWritten := e.checkpoint.Written > 0 && e.checkpoint.Corrupt == 0
	return oneOperation && unfiltered && allWritten && !e.isCSV() && !e.remove
}

// checkScopeForTypos returns an error if --operation, --tenant or --label appears to be misspelled, which could
// otherwise be mistaken for a period without data. The file is kept, because the name may be correct but unused.
func (e *exportCmd) checkScopeForTypos() error {
	problem := e.checkpoint.TypoCheck.DescribeTypo()
	if e.checkpoint.Written > 0 && len(e.checkpoint.UnseenLabels) > 0 {
		problem = fmt.Sprintf("no exported record has the label %q (found %s)",
			e.checkpoint.UnseenLabels[0], e.checkpoint.Labels)
	}
	if problem == "" {
		return nil
	}
	return exit.WithCode(exit.NotFound, fmt.Errorf("%s. If the name is correct, %s is complete. Otherwise, "+
		"fix the name and export to a new file", problem, e.path))
}

// collectNamesForTypoCheck notes the operation, tenant and label names of rec. It is called for every record in the
// table, including those outside the export period.
func (e *exportCmd) collectNamesForTypoCheck(rec store.Record) {
	e.checkpoint.TypoCheck.CollectNames(rec.Key)
	if !e.scope.Contains(rec.Key) {
		return
	}
	for label := range rec.Labels {
		e.checkpoint.Labels.Add(label)
		e.checkpoint.UnseenLabels = slices.DeleteFunc(e.checkpoint.UnseenLabels, func(name string) bool {
			return name == label
		})
	}
}

// openPartialFile initializes e.checkpoint with the scan's starting position and opens the partial file.
func (e *exportCmd) openPartialFile(ctx context.Context) (*partialExportFile, error) {
	e.checkpoint = exportCheckpoint{
		Options: e.optionsString(), StartedAt: e.DB.Now(), To: e.to,
		TypoCheck: typocheck.ForScope(e.scope), UnseenLabels: slices.Clone(e.labels),
	}
	if e.olderThan > 0 {
		e.checkpoint.To = e.DB.Now().Add(-e.olderThan)
	}
	if !e.checkpoint.To.IsZero() && !e.from.Before(e.checkpoint.To) {
		return nil, exit.Usagef("the period must end after --from; for a single day, set --to to the following day")
	}
	if err := checkFileNotExists(e.path); err != nil {
		return nil, err
	}
	if e.remove {
		if err := e.DB.AuditTableWideChange(ctx, e.actor, "export"); err != nil {
			return nil, err
		}
	}
	e.checkpoint.Table = e.DB.Locate(ctx)
	if e.resume {
		return resumePartialFile(e.path, &e.checkpoint)
	}
	return createPartialFile(e.path)
}

func (e *exportCmd) optionsString() string {
	return fmt.Sprintf("%q %q %q %d %d %d %t %t %q %t", e.DB.Table, e.scope.Operation, e.scope.Tenant,
		e.from.UnixMilli(), e.to.UnixMilli(), e.olderThan, e.includeUnfinished, e.withResult, e.labels, e.perStep)
}

// scanIntoFile scans the rest of the table, and appends each page's lines to the file.
func (e *exportCmd) scanIntoFile(ctx context.Context, file *partialExportFile) error {
	opts, finish := e.ScanOptions(e.rate)
	defer finish()
	out := &asyncExportWriter{file: file, fileSize: e.checkpoint.FileSize}
	if e.isCSV() && e.checkpoint.FileSize == 0 {
		var header bytes.Buffer
		if err := e.writeCSV(&header, nil, true); err != nil {
			return err
		}
		out.add(header.Bytes())
	}
	scan := tablescan.NewOperatorScan(ctx, e.engine(), opts)
	scan.ResumeFrom = e.checkpoint.ScanPosition
	scan.Query.OnUnreadable = e.countCorrupt
	scan.Prepare = func(ctx context.Context, page store.Page) (commit func() error) {
		lines, counts, err := e.encodePage(ctx, page.Records)
		return func() error {
			if err == nil {
				e.updateSummary(page.Records, counts)
				out.add(lines)
			}
			return err
		}
	}
	err := scan.Run(ctx, func(_ store.Page, pos tablescan.ResumePosition) error {
		e.checkpoint.ScanPosition = pos
		return out.endPage(e.checkpoint)
	})
	return cmp.Or(out.close(), err)
}

func (e *exportCmd) engine() *engine.Engine { return engine.FromClient(e.DB.Client.Dedupe) }

// countCorrupt counts an unreadable record, unless its id shows that it belongs to another scope.
func (e *exportCmd) countCorrupt(id string, cause error) {
	name := "a record with an unreadable key"
	if id != "" {
		key, err := store.ParseStoreID(id)
		if err != nil || !e.scope.Contains(key) {
			return
		}
		name = termtext.Key(key)
	}
	e.checkpoint.Corrupt++
	e.Warn(fmt.Errorf("left out %s: %w", name, cause))
}

// encodePage returns the encoded lines for one page of the table. It is called concurrently for several pages, so it
// must not modify e.
func (e *exportCmd) encodePage(ctx context.Context, recs []store.Record) (_ []byte, counts exportCounts, err error) {
	var lines []exportLine
	for _, rec := range recs {
		if e.shouldExport(rec, &counts) {
			lines = append(lines, e.buildLine(ctx, rec))
		}
	}
	if ctx.Err() != nil { // Discard the page, because cancellation may have made valid results look unreadable.
		return nil, counts, context.Cause(ctx)
	}
	counts.Written = len(lines)
	var out bytes.Buffer
	if e.isCSV() {
		err = e.writeCSV(&out, lines, false)
	} else {
		err = writeJSONLines(&out, lines)
	}
	return out.Bytes(), counts, err
}

// updateSummary adds one page's records and counts to the totals for the final summary.
func (e *exportCmd) updateSummary(recs []store.Record, counts exportCounts) {
	e.checkpoint.Written += counts.Written
	e.checkpoint.Unresolved += counts.Unresolved
	e.checkpoint.Archived += counts.Archived
	for _, rec := range recs {
		e.collectNamesForTypoCheck(rec)
		if e.scope.Contains(rec.Key) && rec.Window > 0 {
			e.checkpoint.MinWindow = min(rec.Window, cmp.Or(e.checkpoint.MinWindow, rec.Window))
		}
	}
}

// shouldExport reports whether rec belongs in the file. It also updates counts if rec is unfinished or archived (its
// result was deleted by an earlier --remove).
func (e *exportCmd) shouldExport(rec store.Record, counts *exportCounts) bool {
	if !e.scope.Contains(rec.Key) {
		return false
	}
	beforeEnd := func(t time.Time) bool { return e.checkpoint.To.IsZero() || t.Before(e.checkpoint.To) }
	if isFinished(rec) {
		inPeriod := !rec.EndedAt.Before(e.from) && beforeEnd(rec.EndedAt)
		// Skip a record whose result was deleted by an earlier export with --remove. That export has the full record,
		// which this incomplete copy could overwrite in an accounting system.
		if inPeriod && rec.Result != nil && rec.Result.Omitted == store.OmittedArchived {
			counts.Archived++
			return false
		}
		return inPeriod
	}
	if !beforeEnd(rec.CreatedAt) || e.engine().Rules().IsExpired(rec, e.DB.Now()) {
		return false
	}
	counts.Unresolved++
	return e.includeUnfinished
}

// isFinished reports whether rec has a final outcome. A terminated record whose last request may still take effect does
// not count as finished.
func isFinished(rec store.Record) bool { return rec.Terminal() && !triage.UnsafeToRepeat(rec) }

func (e *exportCmd) printSummary() error {
	for _, warning := range e.incompletenessWarnings() {
		e.Warn(errors.New(warning))
	}
	if e.JSON {
		return e.PrintJSON(map[string]int{
			"written": e.checkpoint.Written, "unfinished": e.checkpoint.Unresolved, "corrupt": e.checkpoint.Corrupt,
			"archived": e.checkpoint.Archived, "removed": e.removed, "stripped": e.stripped,
		})
	}
	scopeText := cmp.Or(e.scope.Operation, "all operations")
	if e.scope.Tenant != "" {
		scopeText += " for " + e.scope.Tenant
	}
	fmt.Fprintf(e.Stdout, "Wrote %s of %s to %s.\n", termtext.Pluralize(e.checkpoint.Written, "record"), scopeText,
		e.path)
	switch {
	case e.includeUnfinished:
		fmt.Fprintf(e.Stdout, "Unfinished records included: %d.\n", e.checkpoint.Unresolved)
	case e.checkpoint.Unresolved > 0:
		fmt.Fprintf(e.Stdout, "Left out %s. Use --unfinished to include such records.\n",
			termtext.Pluralize(e.checkpoint.Unresolved, "unfinished record"))
	}
	if e.checkpoint.Archived > 0 {
		fmt.Fprintf(e.Stdout, "Left out %s already archived by an earlier export with --remove.\n",
			termtext.Pluralize(e.checkpoint.Archived, "record"))
	}
	if e.remove {
		fmt.Fprintf(e.Stdout, "Removed %s from the table.\n", termtext.Pluralize(e.removed, "expired record"))
	}
	if e.stripped > 0 {
		fmt.Fprintf(e.Stdout, "Removed the result, labels and ids from %s that will never expire.\n",
			termtext.Pluralize(e.stripped, "record"))
	}
	return nil
}

// incompletenessWarnings returns the reasons why the export may be missing records from the period.
func (e *exportCmd) incompletenessWarnings() (warnings []string) {
	if e.checkpoint.To.After(e.checkpoint.StartedAt) {
		warnings = append(warnings, "the period is not over yet, so the export may miss operations that finish later")
	}
	windowStart := e.engine().LaterNow().Add(-cmp.Or(e.checkpoint.MinWindow, e.engine().Rules().Window))
	if !e.from.IsZero() && e.from.Before(windowStart) {
		warnings = append(warnings, "records that ended before "+windowStart.UTC().Format(time.RFC3339)+
			" may have expired and been deleted")
	}
	return warnings
}

const (
	// readsPerRemoval is the ratio of --rate to the removal rate. Removal is slower because writes cost more than
	// reads.
	readsPerRemoval = 10
	// defaultRemovalRate is in records per second. It does not scale with the table's size, so that write capacity is
	// left for the workers.
	defaultRemovalRate = 500
)

// An exportedRecordRef holds the fields of an exported line that --remove needs.
type exportedRecordRef struct {
	ID        string    `json:"id"`
	Revision  string    `json:"revision"`
	ExpiresAt time.Time `json:"expires_at"`
}

// removeExported prunes the exported records from the table. It reads them back from the finished file so that it can
// never remove a record that the file does not contain.
func (e *exportCmd) removeExported(ctx context.Context) error {
	file, err := os.Open(e.path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // The file is open only for reading.
	advance, finish := e.StartProgress("lines checked for removal", int64(e.checkpoint.Written))
	defer finish()
	for dec := json.NewDecoder(file); ; advance(1) {
		var line exportedRecordRef
		err := dec.Decode(&line)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = e.pruneRecord(ctx, line)
		}
		if err != nil {
			return fmt.Errorf("%s is complete, but the removal stopped: %w. Keep that file. "+
				"The next export with --remove will export and remove the remaining records", e.path, err)
		}
	}
}

// pruneRecord deletes an exported record if it has expired, and has not changed since the export.
//
// A record never expires if the reconciler has voided one of its downstream keys, that is, told the provider to reject
// that key forever. The record is the only evidence that a newer key is in use, and without it a new claim would send
// the voided key again. Once its window has passed, such a record is therefore kept, but stripped of its result, labels
// and provider ids.
func (e *exportCmd) pruneRecord(ctx context.Context, line exportedRecordRef) error {
	rules, now := e.engine().Rules(), e.DB.Now()
	if line.ExpiresAt.After(now) {
		return nil
	}
	key, err := store.ParseStoreID(line.ID)
	if err != nil {
		return err
	}
	if err := throttle(ctx, cmp.Or(float64(e.rate)/readsPerRemoval, defaultRemovalRate)); err != nil {
		return err
	}
	rec, err := e.DB.Store.Load(ctx, key)
	if err != nil || !isFinished(rec) || rec.Revision != line.Revision {
		return err
	}
	retention := rules.Retention(&rec) + 2*rules.MaxClockSkew
	done := false
	count := &e.removed
	switch {
	case rules.IsExpired(rec, now):
		done, err = e.DB.Store.Remove(ctx, rec, rules.ExpiryCutoff(now))
	case rec.Downstream.VoidGeneration > 0 && now.Sub(rec.EndedAt) > retention:
		done, err = e.DB.Store.Strip(ctx, rec)
		count = &e.stripped
	}
	if done {
		*count++
	}
	return err
}
