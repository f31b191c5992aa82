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
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

func (a *app) noIndexError() error {
	return fmt.Errorf(`the table has no index, so list cannot tell what needs attention. Jobs need no index:
  to see failed jobs, which are dead letters:  %s
  to scan the table for unknown outcomes:      %s
  to add the index, which payments need:       %s`,
		a.deadLettersCommandLine(triage.Scope{}),
		a.CommandLine("list", "--state", "unknown"), a.CommandLine("table", "create", "--apply"))
}

// deadLettersCommandLine returns the command that lists the dead letters in s, with a placeholder for the queue.
func (a *app) deadLettersCommandLine(s triage.Scope) string {
	var args []string
	if s.Operation != "" {
		args = append(args, "-o", s.Operation)
	}
	if s.Tenant != "" {
		args = append(args, "-t", s.Tenant)
	}
	return a.CommandLine("dead-letters", append(args, "--queue", "QUEUE")...)
}

func (a *app) newListCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [--state STATE] [--label NAME=VALUE]", Short: "List the operations that need attention",
		Args: cmdflag.NoArgs,
		Long: `list shows the operations that need attention: those whose outcome is or was unknown, that have run out
of attempts, or for which no message arrived to trigger a retry. Unknown outcomes come first, followed
by the operations that have waited longest. An operation that is being retried is marked, and stays in
the list until it finishes. RECONCILE GROUP, if shown, is the queue, topic or service whose lookup
functions may resolve the operation.

Operations with unsent outbox messages are listed last. If a relay sends the messages, the operation
appears after a minute. If a worker sends them, it appears once the worker's scan has found them.

The list costs 40 index queries at half a read unit each, plus one read per operation shown.

list --state shows the operations in one state, and list --label those that have every given label,
in any state. Both scan the table until they find --limit operations, which costs half a read unit per
4 KiB. --label also shows an operation that may match because its labels were cut, which is marked by
an ellipsis in LABELS. It cannot find records without labels, such as erased ones.

A failed Job that uses AtLeastOnce appears only as a dead letter; use claimonce dead-letters to see it.
If the table has no index, list requires --state or --label.

If there are no results, list samples 10 to 1,000 items and warns if none of them matches your
--operation and --tenant.

To monitor the list, run "watch -n 30 claimonce list".`,
		Example: `  claimonce list
  claimonce list --operation refund --json
  claimonce list -o refund --state failed
  claimonce list --label seller=s-42
  claimonce list --state retryable --older-than 1h`,
	}
	var filter triage.ListFilter
	f, states := cmd.Flags(), stateNames(triage.ListableStates())
	a.AddScopeFlags(cmd, &filter.Scope)
	state := f.String("state", "", "list operations in this `state`: "+strings.Join(states, ", "))
	labels := f.StringArray("label", nil, "list operations that have this label, as `name=value`; repeatable")
	cmdflag.DurationVar(f, &filter.OlderThan, "older-than",
		"only operations whose last claim is older than this, such as 90m or 2d")
	f.IntVar(&filter.Limit, "limit", 100, "show at most this many operations")
	var rate cmdflag.ReadRate
	rate.AddFlag(cmd)
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(states, cobra.ShellCompDirectiveNoFileComp))
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		filter.State = dedupe.State(*state)
		switch {
		case cmd.Flags().Changed("state") && !slices.Contains(states, *state):
			return exit.Usagef("--state is %q; valid values are %s", *state, strings.Join(states, ", "))
		case filter.Limit < 1:
			return exit.Usagef("--limit is %d; it must be positive", filter.Limit)
		}
		filter.Labels, err = parseLabelFlags(*labels)
		return err
	}
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		return a.listRecords(ctx, filter, rate)
	})
	return cmd
}

// listRecords prints the records that match f. It never holds them all, because --limit may be very high.
func (a *app) listRecords(ctx context.Context, f triage.ListFilter, rate cmdflag.ReadRate) error {
	table, count := a.newListTable(), 0
	visit := func(rec store.Record) error {
		count++
		if a.JSON {
			return a.PrintJSON(recordjson.New(&a.DB.Client, rec))
		}
		table.add(rec)
		return nil
	}
	opts, finish := a.ScanOptions(rate)
	a.DB.Client.ScanOptions = opts
	more, err := a.DB.Client.ListEach(ctx, f, visit)
	finish()
	if err == nil && !f.NeedsScan() && !more {
		f.Limit -= count
		more, err = a.listUnsentOutboxRecords(ctx, f, visit)
	}
	if errors.Is(err, store.ErrNoIndex) { // Fail, so that a script doesn't mistake this for an empty list.
		return a.noIndexError()
	}
	if err != nil {
		return err
	}
	if count == 0 {
		a.DB.WarnOfTypos(ctx, typocheck.ForScope(f.Scope))
	}
	if count == 0 && !more {
		a.printNothingFound(f.Scope)
		if !f.NeedsScan() && !a.JSON { // A scan does find the records of failed jobs.
			fmt.Fprintf(a.Stderr, "Failed jobs are dead letters, and are not listed here. To see them:\n  %s\n  %s\n",
				a.deadLettersCommandLine(f.Scope), cli.KafkaFlagsNote)
		}
		return nil
	}
	return a.finishList(table, more)
}

func (a *app) finishList(table *listTable, more bool) error {
	const moreHint = "there are more results; raise --limit to see them"
	if a.JSON {
		if more {
			fmt.Fprintln(a.Stderr, moreHint)
		}
		return nil
	}
	if err := table.print(); err != nil {
		return err
	}
	if more {
		fmt.Fprintln(a.Stdout, moreHint)
	}
	fmt.Fprintln(a.Stdout, "\nFor details and next steps:", a.InspectUsage())
	return nil
}

// listUnsentOutboxRecords visits up to f.Limit operations that have completed, but whose outbox messages are not yet
// published. They need attention too, but the store returns them from a separate index query.
func (a *app) listUnsentOutboxRecords(
	ctx context.Context, f triage.ListFilter, visit func(store.Record) error,
) (more bool, _ error) {
	unsent, more, err := a.DB.Client.ListUnsent(ctx, f.Scope)
	if err != nil {
		return false, err
	}
	room := f.Limit
	advance, finish := a.DB.Client.Progress(triage.ProgressRecordsRead, int64(min(len(unsent), room)))
	defer finish()
	for _, listed := range unsent {
		if room == 0 {
			return true, nil
		}
		rec, err := engine.FromClient(a.DB.Client.Dedupe).Load(ctx, listed.Key)
		if err != nil {
			return false, err
		}
		advance(1)
		oldEnough := f.OlderThan == 0 || a.DB.Now().Sub(rec.Lease.ClaimedAt) >= f.OlderThan
		if !rec.AwaitsRelay() || !oldEnough { // The index may lag behind the record.
			continue
		}
		room--
		if err := visit(rec); err != nil {
			return false, err
		}
	}
	return more, nil
}

// printNothingFound reports an empty list. It names the scope so that an operator who has forgotten about it, for
// example because it comes from $CLAIMONCE_OPERATION, doesn't conclude that nothing else needs attention.
func (a *app) printNothingFound(s triage.Scope) {
	var filters []string
	if s.Operation != "" {
		filters = append(filters, fmt.Sprintf("the operation %q", s.Operation))
	}
	if s.Tenant != "" {
		filters = append(filters, fmt.Sprintf("the tenant %q", s.Tenant))
	}
	out := a.Stdout
	if a.JSON {
		out = a.Stderr // Scripts expect only JSON on stdout.
	}
	switch {
	case len(filters) > 0:
		fmt.Fprintln(out, "nothing found for", strings.Join(filters, " and "))
	case !a.JSON:
		fmt.Fprintln(out, "nothing found")
	}
}
