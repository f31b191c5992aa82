package comparecmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/compare"
)

// This file prints the report of the compare command, which checks a provider's statement against the stored records.
// The unit of comparison is the step, a single side effect such as one payment. A step is "booked" if the statement
// shows it as paid, and "unknown" if its record does not show whether it took effect.

// kindUnknown marks a booked step that is still running or unknown. It is not a discrepancy, so it does not change
// the exit code.
const kindUnknown compare.DiscrepancyKind = "unknown"

// discrepancyJSON is the --json form of a discrepancy. Scripts depend on the JSON field names.
type discrepancyJSON struct {
	Kind       compare.DiscrepancyKind `json:"kind"`
	ID         string                  `json:"id,omitempty"` // usable as the KEY argument of other commands
	Tenant     string                  `json:"tenant,omitempty"`
	Key        string                  `json:"key,omitempty"`
	Step       string                  `json:"step,omitempty"`
	Lines      []compare.StatementLine `json:"lines,omitempty"`
	RecordedID string                  `json:"recorded_id,omitempty"` // set only with --result
	Detail     string                  `json:"detail,omitempty"`
}

func (c *compareCmd) newDiscrepancyJSON(d compare.Discrepancy) discrepancyJSON {
	v := discrepancyJSON{
		Kind: d.Kind, Tenant: d.Key.Tenant, Key: d.Key.ID, Step: d.Step, Lines: d.Lines, Detail: d.Detail,
	}
	if d.Key.Operation != "" {
		v.ID = d.Key.StoreID()
	}
	if c.showIDs {
		v.RecordedID = d.RecordedID
	}
	return v
}

// printComparison prints the report. With --json, standard output contains only the discrepancies and unknown steps,
// and the summary goes to standard error. If the comparison was inconclusive, complete is false, which suppresses the
// "No discrepancies" message.
func (c *compareCmd) printComparison(result compare.Comparison, complete bool) error {
	if c.JSON {
		c.warnIfNothingMatched(c.Stderr, result)
		c.printWhatWasCompared(c.Stderr, result)
		entries := slices.Clone(result.Discrepancies)
		for _, d := range result.Unresolved {
			d.Kind = kindUnknown
			entries = append(entries, d)
		}
		return cli.PrintJSONLines(c.Terminal, entries, c.newDiscrepancyJSON)
	}
	c.warnIfNothingMatched(c.Stdout, result)
	c.printDiscrepancies(c.Stdout, result.Discrepancies)
	c.printWhatWasCompared(c.Stdout, result)
	if len(result.Discrepancies) > 0 {
		c.printLegend(c.Stdout, result)
	} else if complete {
		fmt.Fprintln(c.Stdout, noDiscrepanciesText(result))
	}
	isUnexpected := func(d compare.Discrepancy) bool { return d.Kind == compare.Unexpected }
	if !c.recordsPayments() && (len(result.Unresolved) > 0 || slices.ContainsFunc(result.Discrepancies, isUnexpected)) {
		fmt.Fprintln(c.Stdout, "To record the payments that the statement proves, "+
			"add --final COLUMN=VALUE --amount COLUMN=LABEL --reason TEXT --apply.")
	}
	return nil
}

// warnIfNothingMatched precedes the discrepancies, because with the wrong column every payment appears to be missing.
func (c *compareCmd) warnIfNothingMatched(w io.Writer, result compare.Comparison) {
	hasMatch := func(d compare.Discrepancy) bool { return d.Kind != compare.NoRecord && len(d.Lines) > 0 }
	if len(result.Discrepancies) == 0 || len(c.statement.Lines) == 0 ||
		result.Matched+len(result.Unresolved)+len(result.OutOfScope) > 0 ||
		slices.ContainsFunc(result.Discrepancies, hasMatch) {
		return
	}
	fmt.Fprintf(w, "No line matched a recorded payment, so a column or the file may be wrong.\n"+
		"Don't pay anything because of this report.\n"+
		"Check that --reference %s holds the downstream keys, or --id %s the ids that the steps return.\n\n",
		shellword.Quote(c.columns.Reference), shellword.Quote(c.columns.ID))
}

func noDiscrepanciesText(result compare.Comparison) string {
	const partly = "No discrepancies, but %s could not be checked."
	switch {
	case result.Unchecked > 0:
		return fmt.Sprintf(partly, termtext.Pluralize(result.Unchecked, "step"))
	case result.UncheckedAmounts > 0:
		return fmt.Sprintf(partly, termtext.Pluralize(result.UncheckedAmounts, "amount"))
	}
	return "No discrepancies."
}

func (c *compareCmd) printDiscrepancies(w io.Writer, discrepancies []compare.Discrepancy) {
	if len(discrepancies) == 0 {
		return
	}
	termtext.PrintColumns(w, func(line func(...string)) {
		line("DISCREPANCY", "TENANT", "OPERATION", "KEY", "STEP", "BOOKED AS")
		for _, d := range discrepancies {
			v := c.newDiscrepancyJSON(d)
			tenant, operation, key := termtext.KeyCells(d.Key)
			line(string(d.Kind), tenant, operation, key, cmp.Or(d.Step, "-"), c.formatBookings(v))
		}
	})
	fmt.Fprintln(w)
}

func (c *compareCmd) formatBookings(v discrepancyJSON) string {
	var bookings []string
	for _, line := range v.Lines {
		bookings = append(bookings, fmt.Sprintf("%s (line %s)", cmp.Or(line.ID, "no id"), c.lineLocation(line)))
	}
	text := cmp.Or(strings.Join(bookings, ", "), "-")
	switch {
	case v.Kind == compare.WrongAmount:
		return text + "; " + v.Detail
	case v.RecordedID != "":
		return text + "; the record has " + v.RecordedID
	case v.Kind == compare.Duplicate && len(v.Lines) == 1: // The recorded payment may be in another statement.
		return text + "; the record has a different id"
	}
	return text
}

func (c *compareCmd) lineLocation(line compare.StatementLine) string {
	if len(c.files) > 1 {
		return fmt.Sprintf("%d of %s", line.Number, line.File)
	}
	return strconv.Itoa(line.Number)
}

// printWhatWasCompared summarizes what was and was not compared, so that the operator does not read too much into
// "No discrepancies".
func (c *compareCmd) printWhatWasCompared(w io.Writer, result compare.Comparison) {
	lines := termtext.Pluralize(len(c.statement.Lines), "line")
	fmt.Fprintf(w, "Read %s and %s of %s. Booked once, as recorded: %s.\n",
		lines, termtext.Pluralize(result.InScope, "record"), c.statement.Operation,
		termtext.Pluralize(result.Matched, "step"))
	if result.RepeatedLines > 0 {
		fmt.Fprintf(w, "Not counted again: %s with the same id as an earlier line.\n"+
			"If your exports don't overlap, check that --id is unique to each booking.\n",
			termtext.Pluralize(result.RepeatedLines, "line"))
	}
	for _, d := range result.Unresolved {
		fmt.Fprintf(w, "Booked, but still running or unknown, so do not retry it: %s, step %s, as %s.\n",
			termtext.Key(d.Key), d.Step, c.formatBookings(c.newDiscrepancyJSON(d)))
	}
	var outOfScope []string
	for scope, n := range result.OutOfScope {
		scopeText := "the operation " + scope.Operation
		if scope.Operation == c.statement.Operation {
			scopeText = "the tenant " + strconv.Quote(scope.Tenant)
		}
		outOfScope = append(outOfScope,
			fmt.Sprintf("Not compared: %s of %s.", termtext.Pluralize(n, "line"), scopeText))
	}
	for _, line := range slices.Sorted(slices.Values(outOfScope)) {
		fmt.Fprintln(w, line)
	}
	c.printUnrelatedLines(w, result.UnrelatedLines)
	if result.Unchecked > 0 {
		fmt.Fprintf(w, "Not checked: %s with no matching line, possibly too recent for this statement.\n",
			termtext.Pluralize(result.Unchecked, "step"))
	}
	if result.UncheckedAmounts > 0 {
		fmt.Fprintf(w, "Not checked: the amount of %s whose record has none, for example because it was erased.\n",
			termtext.Pluralize(result.UncheckedAmounts, "payment"))
	}
	if !result.RetainedFrom.IsZero() {
		fmt.Fprintf(w, "The records of payments before %s may have expired.\n",
			result.RetainedFrom.UTC().Format(time.RFC3339))
	}
	if result.From.IsZero() {
		fmt.Fprintln(w,
			"Did not look for missing effects. To do so, set --from and --to more than --max-latency apart.")
		return
	}
	fmt.Fprintf(w, "Looked for missing effects of %s from %s to %s.\n",
		cmp.Or(strings.Join(result.Steps, ", "), "any step"),
		result.From.UTC().Format(time.RFC3339), result.To.UTC().Format(time.RFC3339))
}

func (c *compareCmd) printUnrelatedLines(w io.Writer, unrelated []compare.StatementLine) {
	ignored := 0
	for _, line := range c.statement.Lines {
		if line.Status == compare.LineIgnored {
			ignored++
		}
	}
	if ignored > 0 {
		fmt.Fprintf(w, "Not compared: %s excluded by --ignore.\n", termtext.Pluralize(ignored, "line"))
	}
	if len(unrelated) == 0 {
		return
	}
	const maxShown = 20
	var locations []string
	for _, line := range unrelated[:min(len(unrelated), maxShown)] {
		locations = append(locations, c.lineLocation(line))
	}
	if len(unrelated) > maxShown {
		locations = append(locations, "…")
	}
	fmt.Fprintf(w, "Not compared: %s without a downstream key, classified as returned or ignored: line %s.\n",
		termtext.Pluralize(len(unrelated), "line"), strings.Join(locations, ", "))
}

// printLegend explains each kind of discrepancy that was found. It never recommends rerunning an operation, because a
// line that is missing from a statement does not prove that nothing was paid.
func (c *compareCmd) printLegend(w io.Writer, result compare.Comparison) {
	meanings := map[compare.DiscrepancyKind]string{
		compare.Duplicate: "The step took effect more than once. If the provider confirms this, " +
			"keep one booking and reverse the others. Keep the one with the record's id, " +
			"or the first if the record has no id. If the step has not completed, a retry may pay yet again, " +
			"so first follow " + triage.RecordByHandDocLink + ".",
		compare.Unexpected: "The step took effect, although its record says otherwise. Don't let it run again.",
		compare.Returned: "The statement shows the payment as declined or returned. " +
			"The line may only be the reversal of a duplicate booking, " +
			"so pay again only if the provider confirms that no booking of this step is still in effect. " +
			"Someone may also have reissued the payment already, so follow " + triage.NewKeyDocLink + ".",
		compare.WrongAmount: "The payment differs from the record's label. If every amount does, check the units in " +
			"--amount. Otherwise ask the provider, and don't pay the whole amount again.",
		compare.Missing: "The step is recorded as having taken effect, but is not in the statement. " +
			"Ask the provider before you pay it again. " +
			"A step that returned its downstream key because nothing was owed must not be reissued.",
		compare.NoRecord: "The line may be a payment made by hand or a duplicate, or its record was lost or has " +
			"expired. Find out which order it paid, because a worker may pay that order too. " +
			"If the line is other business, exclude it with --ignore COLUMN=VALUE.",
		compare.Unreadable: "The record is corrupt or from a newer version, and was not compared.",
	}
	if result.Matched == 0 {
		meanings[compare.Duplicate] += " However, no steps matched at all, so check --id first."
		meanings[compare.NoRecord] += " However, no steps matched at all, so check --reference and --table first."
	}
	// Imported records list no steps. --step can supply the step names, but not the iterations of a step that runs in a
	// loop, so the statement lines for those iterations appear to have no record.
	if result.Imported > 0 {
		meanings[compare.NoRecord] += " To match imported records, name their steps with --step. " +
			"Steps that they ran in a loop cannot be matched."
	}
	fmt.Fprintln(w)
	for _, d := range result.Discrepancies {
		if meaning, ok := meanings[d.Kind]; ok {
			fmt.Fprintf(w, "%s: %s\n", d.Kind, meaning)
			delete(meanings, d.Kind)
		}
	}
	if first := result.Discrepancies[0]; first.Kind != compare.NoRecord {
		fmt.Fprintf(w, "\nTo see the record's ids, run: %s --result\n"+
			"To see the operation's history, search the console for its key.\n", c.InspectCommand(first.Key))
	}
}
