package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

const eraseHelp = `erase removes the result, labels, error texts, history and sent outbox messages from the records of
finished operations. Duplicates are still skipped but get no result, and each record expires when it
would have. This cannot be undone, so run compare --amount first if it needs the labels.

Select one KEY, the keys in a file, or all records that have --tenant and every --label. The file has one
key per line, or is CSV with the header tenant,key. Selecting by tenant or label scans the whole table and
covers all operations unless you pass --operation. The records of SendTx and of routes under Once have no
labels, so select them by tenant or key. To find the records that mention a person, search the output of
export --result.

erase skips an operation that is unfinished, needs attention or has unsent messages, or that may match
only because its labels were cut at 256 bytes. It cannot delete a result in S3 or another blob store, so
it prints the blob's id. In both cases it finishes with exit code 3. Dead letters keep their bodies until
you discard them. erase also lists the other data that remains: see docs/security.md#personal-data.

Without --apply or --yes, this is only a preview. Each record costs one read and three writes, two of
them for the audit trail. You can interrupt the command and run it again.`

const eraseLeftovers = `
erase leaves:
  in the records  keys, tenants, fingerprints, states, times, step names, the provider's ids, operators' names,
                  and each outbox message's destination, operation and key
  elsewhere       dead letters and queued messages with their bodies, audit entries, logs, backups and earlier exports`

// An eraseCmd is one run of the erase command. It keeps no state between runs: a rerun finds what is left to do.
type eraseCmd struct {
	*app

	cmd      *cobra.Command
	filter   triage.EraseFilter
	labels   []string // each as NAME=VALUE
	keysFile string
	actor    triage.Actor
	confirm  *cli.ConfirmFlags
	rate     float64
}

func (a *app) newEraseCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "erase KEY | --keys FILE | --tenant NAME | --label NAME=VALUE",
		Short: "Remove personal data from the records of finished operations", Long: eraseHelp,
		Example: `  claimonce erase order-17 -o refund --reason 'ticket 4711'
  claimonce erase --label seller=s-42 --reason 'ticket 4711'
  claimonce erase --tenant acme --reason 'the contract has ended' --apply`,
	}
	e := &eraseCmd{app: a, cmd: cmd, confirm: cli.AddConfirmFlags(cmd)}
	a.AddScopeFlags(cmd, &e.filter.Scope)
	a.DB.AddActorFlags(cmd, &e.actor, "`text` for the audit trail, without personal data (required)")
	f := cmd.Flags()
	f.StringVar(&e.keysFile, "keys", "", "erase all keys in this `file` instead of a single KEY")
	f.StringArrayVar(&e.labels, "label", nil, "erase the records that have this label, as `name=value`; repeatable")
	cmdflag.NumberVar(f, &e.rate, "rate", cli.DefaultBulkRate,
		"maximum `number` of records to erase per second; 0 means no limit")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		labels, labelsErr := parseLabelFlags(e.labels)
		if err := errors.Join(e.checkSelection(args), labelsErr); err != nil {
			return err
		}
		e.filter.Labels = labels
		if strings.TrimSpace(e.actor.Reason) == "" {
			return exit.Usagef("--reason is required; it is saved in the audit trail")
		}
		return e.filter.CheckActor(e.actor)
	}
	cmd.RunE = a.DB.WithConnection(e.erase)
	return cmd
}

// checkSelection rejects an empty flag, which usually comes from an unset variable and would widen the selection.
func (e *eraseCmd) checkSelection(args []string) error {
	changed := e.cmd.Flags().Changed
	switch byKey := len(args) > 0 || changed("keys"); {
	case changed("tenant") && e.filter.Tenant == "":
		return exit.Usagef("--tenant is empty: name the tenant, or omit the flag")
	case changed("keys") && e.keysFile == "":
		return exit.Usagef("--keys is empty: specify the file that lists the keys")
	case len(args) > 1, len(args) == 1 && (changed("keys") || strings.TrimSpace(args[0]) == ""):
		return exit.Usagef("specify either one KEY or a file of keys with --keys")
	case changed("keys") && e.filter.Operation == "":
		return exit.Usagef("name the operation with --operation")
	case byKey && changed("label"):
		return exit.Usagef("select the records either by key or by --label, not both")
	case !byKey && !changed("label") && !changed("tenant"):
		return exit.Usagef("select the records with a KEY, --keys, --tenant or --label")
	}
	return nil
}

func parseLabelFlags(flags []string) (triage.LabelFilter, error) {
	labels := triage.LabelFilter{}
	for _, label := range flags {
		name, value, _ := strings.Cut(label, "=")
		if name == "" || value == "" {
			return nil, exit.Usagef("--label needs a name and a value, as in --label seller=s-42")
		}
		if _, repeated := labels[name]; repeated {
			return nil, exit.Usagef("--label %q is repeated: run the command once for each value", name)
		}
		labels[name] = value
	}
	return labels, nil
}

func (e *eraseCmd) erase(ctx context.Context, args []string) error {
	plan, err := e.plan(ctx, args)
	if err != nil {
		return err
	}
	e.preview(plan)
	planned := countErase(plan, triage.ErasePlanned)
	switch err := e.ConfirmPlan(ctx, e.confirm, planned, "record", "erase"); {
	case err != nil:
		return err
	case e.confirm.PreviewOnly():
		return e.printItemsIfJSON(plan)
	case planned == 0:
		return e.report(plan, nil)
	}
	return e.report(plan, e.apply(ctx, plan, planned))
}

func (e *eraseCmd) plan(ctx context.Context, args []string) ([]triage.EraseItem, error) {
	var keys []dedupe.Key
	var err error
	switch {
	case len(args) == 1:
		keys, err = e.findKey(ctx, args[0])
	case e.keysFile != "":
		keys, err = e.ReadKeys(e.keysFile, e.filter.Scope)
	default:
		return e.planByScan(ctx)
	}
	if err != nil {
		return nil, err
	}
	e.filter = triage.EraseFilter{} // A full id may name another operation than $CLAIMONCE_OPERATION.
	opts, finish := e.BatchOptions(len(keys), "keys read", e.rate*cli.ReadsPerWrite)
	defer finish()
	return e.DB.Client.PlanEraseKeys(ctx, keys, opts)
}

// findKey is like [app.findRecord], but also finds an expired record that is still in the table.
func (e *eraseCmd) findKey(ctx context.Context, arg string) ([]dedupe.Key, error) {
	rec, err := e.findRecord(ctx, e.cmd, e.filter.Scope, arg, searchFlags{})
	if !errors.Is(err, triage.ErrNotFound) {
		return []dedupe.Key{rec.Key}, err
	}
	scope := e.filter.Scope
	if key, err := store.ParseStoreID(arg); err == nil && !e.cmd.Flags().Changed("operation") {
		scope.Operation = key.Operation
	}
	keys, _ := triage.ParseKeyOrHash(scope, arg)
	for _, key := range keys {
		if expired, err := e.DB.Store.Load(ctx, key); err != nil || expired.State != store.StateAbsent {
			return []dedupe.Key{key}, err
		}
	}
	return nil, err
}

func (e *eraseCmd) planByScan(ctx context.Context) ([]triage.EraseItem, error) {
	if !e.cmd.Flags().Changed("operation") {
		e.filter.Operation = "" // $CLAIMONCE_OPERATION would hide the person's other records.
	}
	opts, finish := e.ScanOptions(0)
	plan, err := e.DB.Client.PlanErase(ctx, e.filter, opts)
	finish()
	if err == nil && len(plan) == 0 {
		e.DB.WarnOfTypos(ctx, typocheck.ForScope(e.filter.Scope))
		err = exit.WithCode(exit.NotFound, errors.New("no record matches the selection. Check the spelling, "+
			"and note that erased records, and those of SendTx and Once, have no labels"))
	}
	return plan, err
}

// preview names the blobs before anything is written, because a rerun cannot find an erased record by its labels.
func (e *eraseCmd) preview(plan []triage.EraseItem) {
	if !e.JSON {
		for block := range slices.Chunk(plan, cli.PreviewRowsPerBlock) {
			e.printPlanRows(block)
		}
		fmt.Fprintf(e.Stdout, "\n%d to erase, %d with nothing to erase, %d to skip\n",
			countErase(plan, triage.ErasePlanned), countErase(plan, triage.EraseUnchanged),
			countErase(plan, triage.EraseSkipped))
	}
	for _, item := range plan {
		if item.Blob != "" {
			fmt.Fprintf(e.Stderr, "warning: %s: erase cannot delete the blob %s\n",
				termtext.Key(item.Key), termtext.Sanitize(item.Blob))
		}
	}
	fmt.Fprintln(e.Stderr, eraseLeftovers)
}

func (e *eraseCmd) printPlanRows(items []triage.EraseItem) {
	actions := map[triage.EraseStatus]string{
		triage.ErasePlanned: "erase", triage.EraseDone: "none", triage.EraseUnchanged: "none",
		triage.EraseSkipped: "skip",
	}
	termtext.PrintColumns(e.Stdout, func(line func(...string)) {
		line("PLAN", "TENANT", "OPERATION", "KEY", "STATE", "REASON")
		for _, item := range items {
			tenant, operation, key := termtext.KeyCells(item.Key)
			line(actions[item.Status], tenant, operation, key, string(item.State), item.SkipReason)
		}
	})
}

func (e *eraseCmd) apply(ctx context.Context, plan []triage.EraseItem, planned int) error {
	wasPlanned := make([]bool, len(plan))
	for i, item := range plan {
		wasPlanned[i] = item.Status == triage.ErasePlanned
	}
	opts, finish := e.BatchOptions(planned, "records erased", e.rate)
	err := e.DB.Client.Erase(ctx, plan, e.filter, e.actor, opts)
	finish()
	for i, item := range plan {
		if wasPlanned[i] && item.Status == triage.EraseSkipped { // The preview has shown the others.
			e.Warn(fmt.Errorf("skipped %s: %s", termtext.Key(item.Key), item.SkipReason))
		}
	}
	if err != nil {
		return fmt.Errorf("the erasure stopped; run the same command again to continue: %w", err)
	}
	return nil
}

// report says what was erased, even if the run stopped early with err. It fails if any selected data remains.
func (e *eraseCmd) report(plan []triage.EraseItem, err error) error {
	fmt.Fprintf(e.Stderr, "\nerased: %d\n", countErase(plan, triage.EraseDone))
	var remaining []error
	if skipped := countErase(plan, triage.EraseSkipped); skipped > 0 {
		remaining = append(remaining, fmt.Errorf("records skipped, for the reasons above: %d; see %s",
			skipped, e.InspectUsage()))
	}
	if slices.ContainsFunc(plan, func(item triage.EraseItem) bool { return item.Blob != "" }) {
		remaining = append(remaining, errors.New("the blobs above were not deleted, so delete them yourself. In S3, "+
			"remove all versions of PREFIX/expires/ID or PREFIX/keep/ID; the default PREFIX is claimonce"))
	}
	if err == nil && len(remaining) > 0 {
		err = exit.WithCode(exit.Rejected, errors.Join(remaining...))
	}
	return errors.Join(err, e.printItemsIfJSON(plan))
}

func countErase(plan []triage.EraseItem, status triage.EraseStatus) (n int) {
	for _, item := range plan {
		if item.Status == status {
			n++
		}
	}
	return n
}

// An eraseJSON is the --json output for one record. Its action is a [triage.EraseStatus].
type eraseJSON struct {
	recordjson.BulkItem

	Blob string `json:"blob,omitempty"`
}

func (e *eraseCmd) printItemsIfJSON(plan []triage.EraseItem) error {
	if !e.JSON {
		return nil
	}
	return cli.PrintJSONLines(e.Terminal, plan, func(item triage.EraseItem) eraseJSON {
		v := recordjson.BulkItem{ID: item.Key.StoreID(), Action: string(item.Status), SkipReason: item.SkipReason}
		return eraseJSON{v, item.Blob}
	})
}
