package exportcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
)

const importHelp = `import records a list of keys for one operation as completed. Use it after a restore, or before
you start a worker for the first time. Messages with those keys are then treated as duplicates
regardless of their body, so import only operations whose steps have all taken effect. See
docs/restore.md.

Use --terminated for a list of operations that ended without a payment, for example after a decline.
import records them as terminated, so they run only if an operator allows a retry. Completed records
stay completed.

The list is either one key per line, or CSV with only the columns tenant,key. compare --keys prints a list
in this format. Use - to read standard input.

A file whose name ends in .jsonl is read as an export, and each record's state determines how its key
is imported. If the export is incomplete, or shows unsent messages or an unfinished operation that may
have paid, import writes nothing and exits with 3. See docs/upgrading.md#hand-over.

import never replaces a record, so you can interrupt it and run it again. If a key already has a record
that is not completed (or terminated, with --terminated), that operation could still run or be requested
again. In that case, import prints a command that closes the record and exits with 3, even in a preview.
Run those commands before any worker starts. Nothing else is written to standard output. A printed
terminate command rejects an unknown or partially completed record until you confirm that you have
checked with the provider.

Keys imported under a misspelled operation or tenant give no protection. If none of the keys has a
record, import therefore reads up to 50,000 items, looking for a record with the same operation and one
of the list's tenants. If it finds only other names, it prints them and exits with 4. For a new or
rarely used name, add --skip-name-check. You don't need the flag if the table is empty.

Each key costs one read, and reads run at ten times --rate. A new key also costs one write and one audit
entry. If you imported a key as completed by mistake, use terminate --verified. For a terminated key,
inspect shows when a retry is safe.

Without --apply or --yes, this is only a preview.`

// An importCmd is one run of the import command. Work that was done before claimonce was adopted, or whose record was
// lost in a restore, would run again if its message were redelivered. import prevents that by creating a finished
// record for each such key. The records are retained for the duration given by --window.
type importCmd struct {
	*app

	scope        triage.Scope
	actor        triage.Actor
	confirm      *cli.ConfirmFlags
	asTerminated bool
	window       time.Duration
	rate         float64

	skipNameCheck bool

	auditArgs []string // audit flags to repeat in suggested commands, so that they use the same audit trail
}

func (a *app) newImportCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import FILE", Short: "Record a list of keys as completed or terminated, for example after a restore",
		Long: importHelp,
		Example: `  claimonce import --operation refund --reason 'paid before the restore of 3 June' paid.txt
  claimonce import -o refund --reason 'paid by the old consumer' --window 90d paid.txt --yes
  claimonce import -o refund --terminated --reason 'declined before the restore' failed.txt`,
	}
	im := &importCmd{app: a, confirm: cli.AddConfirmFlags(cmd), window: rules.DefaultWindow}
	f := cmd.Flags()
	a.AddScopeFlags(cmd, &im.scope)
	a.DB.AddActorFlags(cmd, &im.actor, "`text` for the records and the audit trail (required)")
	f.BoolVar(&im.asTerminated, "terminated", false,
		"record the keys as terminated (ended without a payment) instead of completed")
	f.BoolVar(&im.skipNameCheck, "skip-name-check", false, "accept an operation or tenant that has no records yet")
	cmdflag.DurationVar(f, &im.window, "window",
		"how long to keep the records; raise it if your workers' window or key TTL is longer")
	cmdflag.NumberVar(f, &im.rate, "rate", cli.DefaultAuditedRate,
		"write at most this `number` of keys per second; 0 means no limit")
	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		if err := im.checkFlags(files); err != nil {
			return err
		}
		im.auditArgs = cmdflag.ChangedArgs(cmd, "audit-file", "by")
		batches, err := im.readBatches(files[0])
		if err != nil {
			return err
		}
		if err := a.DB.ConnectWithWindow(cmd.Context(), im.window); err != nil {
			return err
		}
		return im.importAll(cmd.Context(), batches)
	}
	return cmd
}

func (im *importCmd) checkFlags(files []string) error {
	switch {
	case len(files) != 1:
		return exit.Usagef("specify one file of keys, or - for standard input")
	case im.scope.Operation == "":
		return exit.Usagef("specify the operation with --operation")
	case strings.TrimSpace(im.actor.Reason) == "":
		return exit.Usagef("--reason is required; it is saved in the records and the audit trail")
	case im.window < rules.DefaultWindow:
		return exit.Usagef("--window must be at least 29d, because a worker may still run a message that old")
	case im.asTerminated && isJSONLinesFile(files[0]):
		return exit.Usagef("omit --terminated, because an export shows the state of each key")
	}
	return nil
}

// An importBatch holds the keys to import in one state. A list of keys is one batch, and an export has up to two.
type importBatch struct {
	keys         []dedupe.Key
	asTerminated bool
}

func (b importBatch) state() dedupe.State {
	if b.asTerminated {
		return dedupe.StateTerminated
	}
	return dedupe.StateCompleted
}

func (im *importCmd) readBatches(file string) ([]importBatch, error) {
	if isJSONLinesFile(file) {
		return im.readExport(file)
	}
	keys, err := im.ReadKeys(file, im.scope)
	if errors.Is(err, cli.ErrNoKeys) {
		return nil, fmt.Errorf("%w. If that command succeeded and nothing was paid, there is nothing to import", err)
	}
	if err != nil {
		return nil, err
	}
	return []importBatch{{keys: keys, asTerminated: im.asTerminated}}, nil
}

// importAll previews every batch before it writes any of them.
func (im *importCmd) importAll(ctx context.Context, batches []importBatch) error {
	var plans []triage.ImportPlan
	var changes []string
	for _, batch := range batches {
		if len(batches) > 1 {
			fmt.Fprintf(im.Stderr, "\nTo import as %s:\n", batch.state())
		}
		plan, err := im.preview(ctx, batch)
		if err != nil {
			return err
		}
		plans = append(plans, plan)
		if n := len(plan.NewKeys); n > 0 {
			changes = append(changes, fmt.Sprintf("%s to record as %s.", termtext.Pluralize(n, "key"), batch.state()))
		}
	}
	if len(changes) == 0 {
		return im.printResults(plans, "")
	}
	ok, err := im.Confirm(ctx, im.confirm, strings.Join(changes, " "))
	if err != nil {
		return err
	}
	if !ok {
		// Print the result first. Otherwise the commands that it suggests would look like part of the rerun hint.
		resultErr := im.printResults(plans, "new")
		im.PrintRerunCommand("Nothing was changed. To import the new keys", im.ConfirmFlagName())
		return resultErr
	}
	return im.apply(ctx, plans)
}

// preview reads the records of a batch's keys, and prints what importing them would do.
func (im *importCmd) preview(ctx context.Context, batch importBatch) (triage.ImportPlan, error) {
	planImport := im.DB.Client.PlanImport
	if batch.asTerminated {
		planImport = im.DB.Client.PlanImportAsTerminated
	}
	opts, finish := im.BatchOptions(len(batch.keys), "keys read", im.rate*cli.ReadsPerWrite)
	plan, err := planImport(ctx, batch.keys, opts)
	finish()
	if err != nil {
		return triage.ImportPlan{}, err
	}
	if err := im.checkScopeForTypos(ctx, plan); err != nil {
		return triage.ImportPlan{}, err
	}
	im.printPreview(plan, len(batch.keys))
	return plan, nil
}

func (im *importCmd) apply(ctx context.Context, plans []triage.ImportPlan) error {
	if err := im.DB.EnableAuditedWrites(ctx); err != nil {
		return err
	}
	var results []triage.ImportPlan
	imported := 0
	for _, plan := range plans {
		opts, finish := im.BatchOptions(len(plan.NewKeys), "keys imported", im.rate)
		result, err := im.DB.Client.Import(ctx, plan, im.actor, opts)
		finish()
		imported += len(result.NewKeys)
		if err != nil {
			fmt.Fprintf(im.Stderr, "imported: %d\n", imported)
			return fmt.Errorf("the import is incomplete, so do not start any workers yet; "+
				"run the same command again to continue: %w", err)
		}
		results = append(results, result)
	}
	fmt.Fprintf(im.Stderr, "imported: %d\n", imported)
	return im.printResults(results, "imported")
}

// checkScopeForTypos rejects an operation or tenant that does not appear in a sample of the table. The check is skipped
// if any key in the file has a record, since the names must then be correct.
func (im *importCmd) checkScopeForTypos(ctx context.Context, plan triage.ImportPlan) error {
	recorded := plan.Completed + plan.Terminated + len(plan.Unresolved) + len(plan.Unreadable)
	if im.skipNameCheck || recorded > 0 {
		return nil
	}
	problem, err := typocheck.Sample(ctx, im.DB.Client.Dedupe, typocheck.ForKeys(plan.NewKeys...),
		typocheck.SampleSizeToReject)
	if problem == "" {
		return err
	}
	return exit.WithCode(exit.NotFound, fmt.Errorf("nothing was imported: %s. Check --operation and --tenant. "+
		"If your workers use exactly these names, add --skip-name-check", problem))
}

// printPreview summarizes the plan. It prints the first new key in full because, if the table is empty, only the
// operator can spot a wrong operation or tenant. It also prints the last one, because the first may be a column's name,
// which doesn't show how the keys are written.
func (im *importCmd) printPreview(plan triage.ImportPlan, total int) {
	endedCounts := fmt.Sprintf("%d completed", plan.Completed)
	consequence := "are duplicates"
	if plan.AsTerminated {
		endedCounts += fmt.Sprintf(", %d terminated", plan.Terminated)
		consequence = "become dead letters"
	}
	fmt.Fprintf(im.Stderr, "Read %s: %d without a record, %s, %d unfinished, %d unreadable.\n",
		termtext.Pluralize(total, "key"), len(plan.NewKeys), endedCounts, len(plan.Unresolved), len(plan.Unreadable))
	if len(plan.NewKeys) == 0 {
		return
	}
	first := plan.NewKeys[0]
	fmt.Fprintf(im.Stderr, "The first new key is %q (operation %q, tenant %q).\n",
		first.ID, first.Operation, first.Tenant)
	if n := len(plan.NewKeys); n > 1 {
		fmt.Fprintf(im.Stderr, "The last new key is %q.\n", plan.NewKeys[n-1].ID)
	}
	fmt.Fprintf(im.Stderr, "For %s, messages with the new keys %s, and none of their steps runs.\n",
		(*cmdflag.Duration)(&im.window), consequence)
	if len(plan.NewKeys) == total {
		fmt.Fprintln(im.Stderr, "No key has a record. If that is unexpected, "+
			"check the table, --operation and --tenant.")
	}
}

func (im *importCmd) printResults(results []triage.ImportPlan, action string) error {
	var errs []error
	for _, result := range results {
		errs = append(errs, im.printResult(result, action))
	}
	return errors.Join(errs...)
}

// printResult prints the keys that still need attention. With --json it also prints the new keys, labeled with action.
func (im *importCmd) printResult(result triage.ImportPlan, action string) error {
	if im.JSON {
		if err := im.printImportJSON(result, action); err != nil {
			return err
		}
	} else if len(result.Unresolved) > 0 {
		fmt.Fprintln(im.Stderr, "\nimport does not change unfinished records. "+
			"Each command below closes one of them without asking for confirmation:")
		for _, rec := range result.Unresolved {
			fmt.Fprintf(im.Stdout, "%s # %s\n", im.resolveOrTerminateCommand(rec, result.AsTerminated),
				triage.StateName(rec.State))
		}
	}
	var errs []error
	for _, u := range result.Unreadable {
		errs = append(errs, exit.Rejectedf("%s: see %s", u.Reason, im.InspectCommand(u.Key)))
	}
	if n := len(result.Unresolved); n > 0 {
		errs = append(errs, exit.Rejectedf("unfinished records that could pay again: %d; "+
			"close each record with the printed command before any worker starts, then rerun the import", n))
	}
	return errors.Join(errs...)
}

// resolveOrTerminateCommand returns the command line that moves an existing, unfinished record to the state being
// imported. A resolve command includes --skip-steps, because the handler's remaining steps must not run. A terminate
// command never includes --verified: that flag asserts that the provider shows no side effect beyond the completed
// steps, and a list of failures does not rule out an earlier payment.
func (im *importCmd) resolveOrTerminateCommand(rec triage.UnresolvedRecord, asTerminated bool) string {
	action, flags := "resolve", []string{"--skip-steps"}
	if asTerminated {
		action, flags = "terminate", nil
	}
	return shellword.Quote(slices.Concat(
		[]string{"claimonce", action},
		cli.KeyArgs(rec.Key),
		im.StoreArgs,
		im.auditArgs,
		flags,
		[]string{"--reason", im.actor.Reason},
		[]string{"--if-revision", fmt.Sprintf("%.8s", rec.Revision), "--yes"},
	)...)
}

// An importedKeyJSON is one key in the output of import --json. Keys that need no action are omitted.
type importedKeyJSON struct {
	ID      string `json:"id"`
	Action  string `json:"action"` // "new" (in a preview), "imported", "unfinished" or "unreadable"
	State   string `json:"state,omitempty"`
	Command string `json:"command,omitempty"` // the command that resolves or terminates an unfinished record
}

func (im *importCmd) printImportJSON(result triage.ImportPlan, action string) error {
	return errors.Join(
		cli.PrintJSONLines(im.Terminal, result.NewKeys, func(key dedupe.Key) importedKeyJSON {
			return importedKeyJSON{ID: key.StoreID(), Action: action}
		}),
		cli.PrintJSONLines(im.Terminal, result.Unresolved, func(rec triage.UnresolvedRecord) importedKeyJSON {
			return importedKeyJSON{
				ID: rec.Key.StoreID(), Action: "unfinished", State: string(rec.State),
				Command: im.resolveOrTerminateCommand(rec, result.AsTerminated),
			}
		}),
		cli.PrintJSONLines(im.Terminal, result.Unreadable, func(skipped triage.SkippedRecord) importedKeyJSON {
			return importedKeyJSON{ID: skipped.Key.StoreID(), Action: "unreadable"}
		}),
	)
}
