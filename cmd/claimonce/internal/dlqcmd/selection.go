package dlqcmd

import (
	"cmp"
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
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
)

// This file holds what the commands dead-letters, redrive and discard do first: it checks the operator's selection and
// receives the dead letters that match it.

const limitHelp = `The command stops reading after --limit matches, and says so. That alone is not an error, so it exits
with 0. It exits with 3 if a key or id that you named has not been found by then.`

// deadLetterFlags holds the settings that redrive and discard share.
type deadLetterFlags struct {
	redrive.Filter

	actor   triage.Actor
	rate    float64
	confirm *cli.ConfirmFlags
}

// addRateFlag adds --rate. Each dead letter costs one audit entry.
func (f *deadLetterFlags) addRateFlag(cmd *cobra.Command) {
	cmdflag.NumberVar(cmd.Flags(), &f.rate, "rate", cli.DefaultAuditedRate,
		"handle at most this `number` of dead letters per second; 0 means no limit")
}

// setLastError handles --last-error. Both sides are sanitized, so that text copied from a preview matches an error that
// has line breaks.
func (f *deadLetterFlags) setLastError(text string) error {
	switch {
	case strings.TrimSpace(text) == "": // An unset shell variable must not select everything.
		return errors.New("the text is empty; copy a part of the error from dead-letters")
	case f.MatchLastError != nil:
		return errors.New("the flag cannot be repeated; run the command once for each error")
	}
	text = termtext.Sanitize(text)
	f.MatchLastError = func(lastError string) bool { return strings.Contains(termtext.Sanitize(lastError), text) }
	return nil
}

func (f *deadLetterFlags) validate() error {
	switch {
	case f.Limit < 1 || f.Limit > 100_000:
		return exit.Usagef("--limit is %d; it must be between 1 and 100,000", f.Limit)
	case slices.Contains(f.Keys, ""):
		return exit.Usagef("a key is empty")
	case f.IdleTimeout < time.Second:
		return exit.Usagef("--idle must be at least 1s")
	}
	for _, reason := range f.Reasons {
		if known := dlqmeta.Reasons(); !slices.Contains(known, reason) {
			return exit.Usagef("--only is %q; valid values are %s", reason, strings.Join(known, ", "))
		}
	}
	return nil
}

// addDeadLetterFlagsAndRun adds the flags that select dead letters to cmd, and sets its run functions to receive the
// selection, pass it to handle and release what is left.
func (a *app) addDeadLetterFlagsAndRun(
	cmd *cobra.Command, r *deadLetterFlags, handle func(context.Context, *redrive.Batch) error,
) *queueflags.WorkerSettings {
	w := a.Brokers.AddWorkerFlags(cmd)
	f := cmd.Flags()
	f.StringSliceVar(&r.Reasons, "only", nil,
		"only dead letters with these `reasons`, such as attempts_exhausted,outcome_unknown")
	_ = cmd.RegisterFlagCompletionFunc("only",
		cobra.FixedCompletions(dlqmeta.Reasons(), cobra.ShellCompDirectiveNoFileComp))
	f.Func("last-error", "only dead letters whose last error contains this `text`", r.setLastError)
	f.StringSliceVar(&r.MessageIDs, "message-id", nil, "only dead letters with these `ids`, from dead-letters --json")
	f.IntVar(&r.Limit, "limit", 1000, "handle at most this many dead letters")
	f.DurationVar(&r.IdleTimeout, "idle", 5*time.Second, "stop receiving when no dead letter has arrived for this long")
	cmd.PreRunE = func(cmd *cobra.Command, keys []string) error {
		r.Routing = w.OperationRouting
		r.AnyOperation = w.OperationOptional && len(w.Operations) == 0
		r.Scope = w.Scope()
		r.Keys = redrive.StoredNames(keys)
		emptyErr := cmdflag.RejectEmpty(cmd, "only", "tenant", "message-id")
		return cmp.Or(emptyErr, r.validate(), a.Brokers.Connect(cmd.Context(), w))
	}
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		q, err := w.OpenQueue(ctx, a.Logger())
		if err != nil {
			return err
		}
		redriver, err := q.OpenRedriver(ctx)
		if err != nil {
			return err
		}
		client := redrive.Client{Triage: &a.DB.Client}
		batch, err := client.ReceiveDeadLetters(ctx, redrive.Redriver(*redriver), r.Filter)
		if err != nil {
			return withOverloadAdvice(err, "raise the table's read capacity, or name only a few keys")
		}
		a.warnUnmatchedOperations(ctx, r.Filter, batch.DeadLetters)
		if w.Queue != "" {
			a.awaitSQSCount(ctx, r.Filter, batch)
		}
		err = cmp.Or(handle(ctx, batch), context.Cause(ctx))
		unreadErr := a.reportUnread(r.Filter, batch, a.consoleCommandLine(cmd, w))
		if err != nil && unreadErr != nil { // The first error determines the exit code.
			a.Warn(unreadErr)
		}
		return errors.Join(cmp.Or(err, unreadErr), batch.Close(ctx))
	})
	return w
}

// warnUnmatchedOperations checks for typos in each --operation value that matched no dead letters.
func (a *app) warnUnmatchedOperations(
	ctx context.Context, filter redrive.Filter, deadLetters []redrive.DeadLetter,
) {
	for _, operation := range filter.Routing.Operations {
		if !slices.ContainsFunc(deadLetters, func(l redrive.DeadLetter) bool {
			return l.Record.Key.Operation == operation
		}) {
			a.DB.WarnOfTypos(ctx, typocheck.ForScope(triage.Scope{Tenant: filter.Scope.Tenant, Operation: operation}))
		}
	}
}

// explainSelection prints why the preview may lack dead letters that the operator expects, or their records.
func (a *app) explainSelection(filter redrive.Filter, batch *redrive.Batch) {
	switch {
	case batch.FilteredOut == 0:
	case filter.MatchLastError != nil && len(batch.DeadLetters) == 0:
		fmt.Fprintf(a.Stderr, "the selection matched nothing, but there are other dead letters (%d). List them "+
			"without --last-error,\nand see claimonce redrive --help for what that flag matches.\n", batch.FilteredOut)
	case !filter.IsNarrowed():
		fmt.Fprintf(a.Stderr, "dead letters not shown because their operation or tenant is different or unknown: %d\n",
			batch.FilteredOut)
	case !filter.IsLimitReached(batch) && batch.Unidentified == 0 && filter.IsKeyMissing(batch):
		fmt.Fprintf(a.Stderr, "a key matched nothing, but there are other dead letters (%d). A hash or another id "+
			"does not work here: run dead-letters without keys or --tenant to list them.\n"+
			"If one shows no key, as when its tenant is missing, read its message in a console "+
			"with --decide and without --tenant.\n", batch.FilteredOut)
	}
	// Don't suggest a wider redrive here, because it would also rerun the operations that the operator excluded.
	if batch.Unattributed > 0 {
		fmt.Fprintf(a.Stderr, "dead letters that match --last-error, but were not selected because the error may be "+
			"another request's: %d\nAn outage (dedupe.Unavailable) also causes this. "+
			"To see them, run dead-letters without --last-error.\n", batch.Unattributed)
	}
	// Skipped messages count toward the limit, so a rerun with the same limit might see only the same messages.
	if filter.IsLimitReached(batch) {
		fmt.Fprintf(a.Stderr, "stopped at %d dead letters, and there may be more: raise --limit\n", filter.Limit)
	}
	if batch.UnknownOperation > 0 {
		fmt.Fprintf(a.Stderr, "dead letters whose record was not checked because they have no operation name: %d; "+
			"if the worker has no routes, "+
			"add --default-operation with the worker's operation\n", batch.UnknownOperation)
	}
}
