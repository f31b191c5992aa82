package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file finds the record that a KEY argument names. KEY is an idempotency key, a record's full id (which includes
// its tenant and operation), or the hash that logs show in place of a key. A hash cannot be reversed, so it is searched
// for among the records that need attention. With --scan, inspect searches the whole table, and also accepts a
// downstream key or a provider's id.

// loggedHashPattern matches a key hash on its own, as a log attribute, or as [dedupe.Key.String] prints it in errors.
var loggedHashPattern = regexp.MustCompile(`(?:^|hash=|#)([0-9a-f]{16}):?$`)

// hashHint returns advice for an argument that looks like a key hash, or "". A real key can look the same.
func hashHint(arg string) string {
	if match := loggedHashPattern.FindStringSubmatch(arg); match != nil {
		return "use hash:" + match[1] + " if this is a hash from a log"
	}
	return ""
}

// otherIDHint is the advice for any other argument that finds no record.
const otherIDHint = "use inspect --scan if this is a downstream key or the provider's id"

// searchFlags holds the flags that control scanning the whole table.
type searchFlags struct {
	enabled bool
	rate    cmdflag.ReadRate
}

func (s *searchFlags) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.enabled, "scan", false,
		"search the whole table for KEY, at half a read unit per 4 KiB")
	s.rate.AddFlag(cmd)
}

// findRecord loads the record identified by a KEY argument. If there is none and scan is enabled, it searches the whole
// table. Commands that change records must not enable it, because a provider's id could select the wrong record.
func (a *app) findRecord(
	ctx context.Context, cmd *cobra.Command, s triage.Scope, arg string, scan searchFlags,
) (store.Record, error) {
	if key, err := store.ParseStoreID(arg); err == nil && s.Operation != "" && !cmd.Flags().Changed("operation") {
		s.Operation = key.Operation // The operation in a full id overrides $CLAIMONCE_OPERATION.
	}
	keys, hash := triage.ParseKeyOrHash(s, arg)
	rec, err := a.DB.Client.FindByKeyOrHash(ctx, s, arg)
	switch {
	case scan.enabled && (errors.Is(err, triage.ErrNotFound) || errors.Is(err, triage.ErrNoOperation)):
		if !cmd.Flags().Changed("operation") {
			s.Operation = "" // $CLAIMONCE_OPERATION could hide the record, or a second match.
		}
		return a.scanForID(ctx, s, arg, scan.rate)
	case scan.enabled && err == nil && rec.Key.ID == arg:
		fmt.Fprintln(a.Stderr, "warning: this id is an operation's key; to scan for other matches, add --operation=")
		return rec, nil
	case errors.Is(err, triage.ErrNoOperation) && hashHint(arg) != "":
		return rec, exit.Usagef("%w: add --operation, or %s", err, hashHint(arg))
	case errors.Is(err, triage.ErrNoOperation):
		return rec, exit.Usagef("%w: add --operation, and --tenant if you use tenants; %s", err, otherIDHint)
	case errors.Is(err, triage.ErrAmbiguousKey):
		return rec, exit.Usagef("%w: use %s to select by key, or add --operation= to select by ID or hash",
			err, shellword.Quote(keys[0].StoreID()))
	case !errors.Is(err, triage.ErrNotFound):
		return rec, err
	case hash == "":
		hint := cmp.Or(hashHint(arg), otherIDHint)
		key := keys[len(keys)-1]
		return rec, fmt.Errorf("%s: %w\nIn case a worker rejected its message, search logs for %s",
			termtext.Key(key), a.notFoundError(hint), key.Hash())
	}
	return rec, exit.WithCode(exit.NotFound, fmt.Errorf(
		"no operation that needs attention matches this hash, --operation and --tenant; to search the whole table: %s",
		a.CommandLine("inspect", arg, "--scan"),
	))
}

// notFoundError lists the reasons why a record may be missing, so that nobody takes it to mean that nothing was paid.
func (a *app) notFoundError(hint string) error {
	return fmt.Errorf("%w.\nCheck %s, --operation and --tenant, and %s.\n"+
		"The record may also have expired, or its message may still be queued or unsent.\n%s",
		triage.ErrNotFound, a.DB.FlagName(), hint, triage.RestoredStoreWarning)
}

func (a *app) scanForID(ctx context.Context, s triage.Scope, id string, rate cmdflag.ReadRate) (store.Record, error) {
	opts, finish := a.ScanOptions(rate)
	scan := tablescan.NewOperatorScan(ctx, engine.FromClient(a.DB.Client.Dedupe), opts)
	keys, err := triage.ScanForID(ctx, scan, s, id, nil, nil)
	finish()
	switch {
	case err == nil && len(keys) == 0:
		return store.Record{}, a.notFoundError("that the id is complete.\n" +
			"A step can pay without recording any id, so also check the unknown outcomes: " + a.CommandLine("list"))
	case err == nil && len(keys) == 1 && keys[0].ID == id:
		err = exit.Rejectedf("this id is an operation's own key, which may be a coincidence; check its name and tenant")
	case err == nil && len(keys) == 1:
		rec, err := a.DB.Client.Load(ctx, keys[0])
		// Unlike a hash or a downstream key, a provider's id can equal the key of an operation that never ran.
		if slices.ContainsFunc(rec.Steps, func(step store.Step) bool { return step.ProviderID == id }) {
			fmt.Fprintf(a.Stderr, "warning: %s matched a provider's id, not a key; showing %s\n",
				shellword.Quote(id), termtext.Key(rec.Key))
		}
		return rec, err
	}
	for _, key := range keys {
		fmt.Fprintln(a.Stderr, "possible match:", a.InspectCommand(key))
	}
	return store.Record{}, cmp.Or(err, exit.Rejectedf("at least %d operations match this id", len(keys)))
}

func requireOneKey(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || strings.TrimSpace(args[0]) == "" {
		list := append([]string{"claimonce", "list"}, cli.StoreFlagArgs(cmd)...) // Terminal.StoreArgs is not set yet.
		return exit.Usagef("specify one operation by its key. To list the operations that need attention: %s",
			shellword.Quote(list...))
	}
	return nil
}

// shellCompleteKey returns the ids of the operations that need attention, for shell completion.
func (a *app) shellCompleteKey(cmd *cobra.Command, args []string, _ string) (ids []string, _ cobra.ShellCompDirective) {
	const timeout = 3 * time.Second // Keep this short, because the user is waiting at the prompt.
	ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
	defer cancel()
	if len(args) > 0 || a.DB.Connect(ctx) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	recs, _ := a.DB.Client.ListAttention(ctx, triage.Scope{}) // On error, offer whatever was returned.
	for _, rec := range recs {
		// Skip ids that need quoting, because the shell's completion script might evaluate them.
		if id := rec.Key.StoreID(); shellword.Quote(id) == id {
			ids = append(ids, id)
		}
	}
	return ids, cobra.ShellCompDirectiveNoFileComp
}
