package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

const importHelp = `import records a list of one operation's keys as done, after a restore or before a first start.
Their messages are then duplicates, whatever their body. So import only operations whose steps have
all happened. docs/restore.md is the guide.

With --failed, import records the keys as failed without an effect, as after a decline. Their messages
then get the failure, until a person allows a retry. Completed records stay completed.

The list has one key in each line, or is CSV with the header tenant,key. compare --keys prints such a
list. The name - is standard input.

import never replaces a record, so you can interrupt it and run it again. If a key has a record that is
not completed (or failed, with --failed), that operation could still run. import then prints the command
that closes the record, and exits with 3, also in a preview. Run those commands before any worker
starts. Standard output has nothing else.

Each key costs one read, at ten times the --rate. A new key also costs one write and one audit entry.
To take back a wrong import, use allow-retry. A key that was imported as done needs --second-effect.

Without --apply or --yes, this is only a preview.`

// defaultImportRate leaves room in DynamoDB's audit table, where one partition takes all decisions.
const defaultImportRate = 300

// readsPerWrite is how much faster the records are read than written.
const readsPerWrite = 10

// An importer is one run of the import command.
type importer struct {
	*app

	scope    operator.Scope
	by       operator.Actor
	consent  *consent
	failed   bool
	window   time.Duration
	rate     float64
	spelling keylist.Options

	target []string // the flags that a printed command needs to find the same record
}

func (a *app) importKeys() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import FILE", Short: "Record a list of keys as done or failed, as after a restore",
		Long: importHelp,
		Example: `  claimonce import --operation refund --reason 'paid before the restore of 3 June' paid.txt
  claimonce import -o refund --reason 'paid by the old consumer' --window 90d paid.txt --yes
  claimonce import -o refund --failed --reason 'declined before the restore' failed.txt`,
	}
	im := &importer{app: a, consent: consentFlags(cmd), window: rules.DefaultWindow}
	f := cmd.Flags()
	a.scopeFlags(cmd, &im.scope)
	a.actorFlags(cmd, &im.by, "`text` for the records and the audit trail (required)")
	f.BoolVar(&im.failed, "failed", false, "record the keys as failed without an effect, not as done")
	durationVar(f, &im.window, "window", "keep the records this long, if your workers' window is longer")
	numberVar(f, &im.rate, "rate", defaultImportRate, "write at most this `number` per second; 0 means no limit")
	spellingFlags(cmd, &im.spelling)
	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		if err := im.checkFlags(files); err != nil {
			return err
		}
		im.target = givenFlags(cmd, "table", "audit-table", "audit-file", "postgres", "tenant", "by")
		if a.env("CLAIMONCE_OPERATION") != "" { // An id would then also be read as a key, which a customer can choose.
			im.target = append(im.target, "--operation=")
		}
		keys, err := im.readKeys(files[0])
		if err != nil {
			return err
		}
		if err := im.open(cmd.Context()); err != nil {
			return err
		}
		return im.importAll(cmd.Context(), keys)
	}
	return cmd
}

func (im *importer) checkFlags(files []string) error {
	switch {
	case len(files) != 1:
		return usage("name one file with the keys, or - for standard input")
	case im.scope.Operation == "":
		return usage("name the operation with --operation")
	case strings.TrimSpace(im.by.Reason) == "":
		return usage("say why with --reason: it goes into the records and the audit trail")
	case im.window < rules.DefaultWindow:
		return usage("--window must be at least 29d, because a worker may run a message of that age")
	}
	return nil
}

func givenFlags(cmd *cobra.Command, names ...string) (args []string) {
	for _, name := range names {
		if flag := cmd.Flag(name); flag.Changed {
			args = append(args, "--"+name, flag.Value.String())
		}
	}
	return args
}

func (im *importer) readKeys(file string) ([]dedupe.Key, error) {
	entries, err := im.readKeyList(file, im.scope, im.spelling)
	switch {
	case err != nil:
		return nil, err
	case len(entries) == 0: // A command that has failed leaves an empty file, and that must not look like a success.
		return nil, usage("%s has no keys; check that the command that wrote it has worked. "+
			"If it has, and nothing was paid, you need no import", file)
	case slices.ContainsFunc(entries, func(e keylist.Entry) bool { return len(e.Steps) > 0 }):
		return nil, usage("%s names steps, so it is a list for compare --keys; import what compare prints", file)
	}
	keys := make([]dedupe.Key, len(entries))
	for i, e := range entries {
		keys[i] = e.Key
	}
	return keys, nil
}

// open gives the desk a ledger of its own. The other commands only change records, which carry their window.
func (im *importer) open(ctx context.Context) (err error) {
	if err := im.connect(ctx); err != nil {
		return err
	}
	im.desk.Ledger, err = dedupe.NewLedger(im.store, dedupe.Config{
		Window: im.window, KeyCharacters: im.spelling.Characters, Logger: slog.New(slog.DiscardHandler),
	})
	return err
}

func (im *importer) importAll(ctx context.Context, keys []dedupe.Key) error {
	pace, finish := im.pace(len(keys), "keys read", im.rate*readsPerWrite)
	planImport, as := im.desk.PlanImport, "done"
	if im.failed {
		planImport, as = im.desk.PlanFailedImport, "failed"
	}
	plan, err := planImport(ctx, keys, pace)
	finish()
	if err != nil {
		return err
	}
	im.printPreview(plan, len(keys))
	if len(plan.New) == 0 {
		return im.report(plan, "")
	}
	ok, err := im.consent.given(ctx, im.app, counted(len(plan.New), "key")+" to record as "+as+".")
	if err != nil {
		return err
	}
	if !ok {
		left := im.report(plan, "new") // Below the suggestion, its commands would seem to be part of that.
		im.suggest("Nothing was changed. To import the new keys", im.consentFlag())
		return left
	}
	if err := im.openTrail(ctx); err != nil {
		return err
	}
	pace, finish = im.pace(len(plan.New), "keys imported", im.rate)
	done, err := im.desk.Import(ctx, plan, im.by, pace)
	finish()
	fmt.Fprintf(im.err, "imported: %d\n", len(done.New))
	if err != nil {
		return fmt.Errorf("stopped, so start no worker yet; run the same command again to go on: %w", err)
	}
	return im.report(done, "imported")
}

func (im *importer) pace(keys int, what string, rate float64) (_ operator.Pace, finish func()) {
	advance, finish := im.progressOf(what, func() int64 { return int64(keys) })
	return operator.Pace{PerSecond: rate, Progress: func() { advance(1) }}, finish
}

// printPreview shows one key in full. Under a wrong operation or tenant, an import succeeds and protects nothing.
func (im *importer) printPreview(plan operator.Import, keys int) {
	ended := fmt.Sprintf("%d completed", plan.Completed)
	then := "are duplicates"
	if plan.AsFailed {
		ended += fmt.Sprintf(", %d failed", plan.Failed)
		then = "get a failure"
	}
	fmt.Fprintf(im.err, "Read %s: %d without a record, %s, %d unfinished, %d unreadable.\n",
		counted(keys, "key"), len(plan.New), ended, len(plan.Unfinished), len(plan.Unreadable))
	if len(plan.New) == 0 {
		return
	}
	first := plan.New[0]
	fmt.Fprintf(im.err, "The first new key is %q, of the operation %q and the tenant %q.\n",
		first.ID, first.Operation, first.Tenant)
	fmt.Fprintf(im.err, "For %s, messages with the new keys %s, and none of their steps runs.\n",
		(*duration)(&im.window), then)
	if len(plan.New) == keys {
		fmt.Fprintln(im.err, "No key has a record. If some should, check the table, --operation and --tenant.")
	}
}

// report prints the keys that still need a person. action says what has become of the new keys.
func (im *importer) report(result operator.Import, action string) error {
	if im.asJSON {
		if err := im.printImportJSON(result, action); err != nil {
			return err
		}
	} else if len(result.Unfinished) > 0 {
		fmt.Fprintln(im.err, "\nimport leaves the unfinished records alone. Each of these commands closes one at once:")
		for _, rec := range result.Unfinished {
			fmt.Fprintf(im.out, "%s # %s\n", im.closeCommand(rec), oncall.StateName(rec.State))
		}
	}
	var left []error
	for _, u := range result.Unreadable {
		left = append(left, refused("%s: see claimonce inspect %s", u.Why, shellID(u.Key)))
	}
	if n := len(result.Unfinished); n > 0 {
		left = append(left, refused("unfinished records that could pay again: %d; "+
			"close each with its command before any worker starts, then run this again", n))
	}
	return errors.Join(left...)
}

// closeCommand ends a record as the person has listed its key. If that is done, no further step may run.
func (im *importer) closeCommand(rec store.Record) string {
	verb, flags := "resolve", []string{"--skip-steps"}
	if im.failed {
		verb, flags = "fail", nil
	}
	return shellQuote(slices.Concat(
		[]string{"claimonce", verb, rec.Key.StoreID()},
		im.target,
		flags,
		[]string{"--reason", im.by.Reason},
		[]string{"--if-revision", fmt.Sprintf("%.8s", decision.Revision(rec)), "--yes"},
	)...)
}

// An importView is one key of import --json. Keys that need nothing are left out.
type importView struct {
	ID      string `json:"id"`
	Action  string `json:"action"` // "new" in a preview, "imported" afterwards, "unfinished" or "unreadable"
	State   string `json:"state,omitempty"`
	Command string `json:"command,omitempty"` // closes an unfinished record
}

func (im *importer) printImportJSON(result operator.Import, action string) error {
	return errors.Join(
		printEach(im.app, result.New, func(key dedupe.Key) importView {
			return importView{ID: key.StoreID(), Action: action}
		}),
		printEach(im.app, result.Unfinished, func(rec store.Record) importView {
			return importView{rec.Key.StoreID(), "unfinished", rec.State.String(), im.closeCommand(rec)}
		}),
		printEach(im.app, result.Unreadable, func(left operator.Left) importView {
			return importView{ID: left.Key.StoreID(), Action: "unreadable"}
		}),
	)
}

// spellingFlags adds the flags of a command that reads a list of keys.
func spellingFlags(cmd *cobra.Command, o *keylist.Options) {
	f := cmd.Flags()
	f.StringVar(&o.Characters, "key-characters", "", "the worker's extra `characters` in keys from an attribute")
	f.BoolVar(&o.ExactTenants, "exact-tenants", false, "accept listed tenants that look misspelled")
}

func (a *app) readKeyList(file string, s operator.Scope, o keylist.Options) (entries []keylist.Entry, _ error) {
	o.Operation = s.Operation
	o.Tenant = s.Tenant
	err := a.withFile(file, func(r io.Reader) (err error) {
		entries, err = keylist.Read(r, o)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the keys in %s: %w", file, err)
	}
	return entries, nil
}
