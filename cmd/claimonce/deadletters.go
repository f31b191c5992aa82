package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// This file holds the stages that the commands dead-letters, redrive and discard share: receiving the selected dead
// letters, describing them in a preview, and applying an action to each once the operator has confirmed it.

// deadLetterFlags holds the settings that redrive and discard share.
type deadLetterFlags struct {
	triage.DeadLetterFilter

	actor   triage.Actor
	rate    float64
	confirm *confirmFlags
}

func (f *deadLetterFlags) validate() error {
	switch {
	case f.Limit < 1 || f.Limit > 100_000:
		return usageErrorf("--limit is %d; it must be between 1 and 100,000", f.Limit)
	case f.IdleTimeout < time.Second:
		return usageErrorf("--idle must be at least 1s")
	}
	for _, reason := range f.Reasons {
		if known := dlqmeta.Reasons(); !slices.Contains(known, reason) {
			return usageErrorf("--only is %q; valid values are %s", reason, strings.Join(known, ", "))
		}
	}
	return nil
}

// addDeadLetterFlagsAndRun adds the flags that select dead letters to cmd, and sets its run functions to receive the
// selection, pass it to handle and release what is left.
func (a *app) addDeadLetterFlagsAndRun(
	cmd *cobra.Command, r *deadLetterFlags, handle func(context.Context, *triage.DeadLetterBatch) error,
) *queueflags.WorkerSettings {
	w := a.addWorkerFlags(cmd)
	f := cmd.Flags()
	f.StringSliceVar(&r.Reasons, "only", nil,
		"only dead letters with these `reasons`, such as attempts_exhausted,outcome_unknown")
	_ = cmd.RegisterFlagCompletionFunc("only",
		cobra.FixedCompletions(dlqmeta.Reasons(), cobra.ShellCompDirectiveNoFileComp))
	f.IntVar(&r.Limit, "limit", 1000, "handle at most this many dead letters")
	f.DurationVar(&r.IdleTimeout, "idle", 5*time.Second, "stop receiving when no dead letter has arrived for this long")
	cmd.PreRunE = func(cmd *cobra.Command, keys []string) error {
		r.Routing = w.OperationRouting
		r.Scope = w.Scope()
		r.Keys = keys
		return cmp.Or(r.validate(), a.connectToWorkerBroker(cmd.Context(), w))
	}
	cmd.RunE = a.withConnection(func(ctx context.Context, _ []string) error {
		q, err := w.OpenQueue(ctx, a.logger())
		if err != nil {
			return err
		}
		redriver, err := q.OpenRedriver(ctx)
		if err != nil {
			return err
		}
		batch, err := a.client.ReceiveDeadLetters(ctx, triage.Redriver(*redriver), r.DeadLetterFilter)
		if err != nil {
			return err
		}
		a.warnUnmatchedOperations(ctx, r.DeadLetterFilter, batch.DeadLetters)
		if w.Queue != "" {
			a.awaitSQSCount(ctx, r.DeadLetterFilter, batch)
		}
		err = cmp.Or(handle(ctx, batch), context.Cause(ctx))
		unreadErr := a.reportUnread(r.DeadLetterFilter, batch, a.consoleCommandLine(cmd, w))
		if err != nil && unreadErr != nil { // The first error determines the exit code.
			a.warn(unreadErr)
		}
		return errors.Join(cmp.Or(err, unreadErr), batch.Close(ctx))
	})
	return w
}

// warnUnmatchedOperations checks for typos in each --operation value that matched no dead letters.
func (a *app) warnUnmatchedOperations(
	ctx context.Context, filter triage.DeadLetterFilter, deadLetters []triage.DeadLetter,
) {
	for _, operation := range filter.Routing.Operations {
		if !slices.ContainsFunc(deadLetters, func(l triage.DeadLetter) bool {
			return l.Record.Key.Operation == operation
		}) {
			a.warnOfScopeTypos(ctx, typoCheckForScope(triage.Scope{Tenant: filter.Scope.Tenant, Operation: operation}))
		}
	}
}

// explainSelection prints why the preview may lack dead letters that the operator expects, or their records.
func (a *app) explainSelection(filter triage.DeadLetterFilter, batch *triage.DeadLetterBatch) {
	if batch.FilteredOut > 0 && len(filter.Keys)+len(filter.Reasons)+len(filter.MessageIDs) == 0 {
		fmt.Fprintf(a.stderr, "dead letters not shown because their operation or tenant is different or unknown: %d\n",
			batch.FilteredOut)
	}
	if batch.FilteredOut > 0 && batch.Unidentified == 0 && filter.IsKeyMissing(batch) {
		fmt.Fprintf(a.stderr, "a key matched nothing, but there are other dead letters (%d). A hash or another id "+
			"does not work here: run dead-letters without keys or --tenant to list them.\n"+
			"If one shows no key, as when its tenant is missing, read its message in a console "+
			"with --decide and without --tenant.\n", batch.FilteredOut)
	}
	// Skipped messages count toward the limit, so a rerun with the same limit might see only the same messages.
	if len(batch.DeadLetters) >= filter.Limit {
		fmt.Fprintf(a.stderr, "stopped at %d dead letters, and there may be more: raise --limit\n", filter.Limit)
	}
	if batch.UnknownOperation > 0 {
		fmt.Fprintf(a.stderr, "dead letters whose record was not checked because they have no operation name: %d; "+
			"if the worker has no routes, "+
			"add --default-operation with the worker's operation\n", batch.UnknownOperation)
	}
}

// A deadLetterAction is what redrive or discard does after its preview.
type deadLetterAction struct {
	verb, participle string              // the command's name and its past participle
	summary          string              // the label of the final count
	deadLetters      []triage.DeadLetter // the part of the batch that the preview did not skip
	apply            func(triage.DeadLetter) error
}

// confirmAndApply applies the action if the operator confirms it. A skipped dead letter is an error, unless the
// operator asked only for a preview.
func (a *app) confirmAndApply(
	ctx context.Context, r *deadLetterFlags, batch *triage.DeadLetterBatch, action deadLetterAction,
) error {
	if len(action.deadLetters) > 0 {
		ok, err := r.confirm.confirmed(ctx, a, fmt.Sprintf("%d to %s.", len(action.deadLetters), action.verb))
		if ok {
			err = a.applyToDeadLetters(ctx, r, batch, action)
		} else if err == nil {
			a.printRerunCommand("Nothing was changed. To "+action.verb+" them", a.confirmFlagName())
		}
		if err != nil {
			return err
		}
	}
	if r.confirm.previewOnly() {
		return nil
	}
	return action.incompleteError(len(batch.DeadLetters) - len(action.deadLetters))
}

func (a *app) applyToDeadLetters(
	ctx context.Context, r *deadLetterFlags, batch *triage.DeadLetterBatch, action deadLetterAction,
) error {
	if err := a.enableAuditedWrites(ctx); err != nil {
		return err
	}
	done, rerun := 0, "run "+action.verb+" again"
	defer func() { fmt.Fprintf(a.stderr, "%s: %d\n", action.summary, done) }()
	for _, l := range action.deadLetters {
		if err := throttle(ctx, r.rate); err != nil {
			return err
		}
		err := action.apply(l)
		if err == nil {
			done++
		}
		switch id := sanitizeForTerminal(l.Message.ID); {
		case errors.Is(err, queue.ErrNotHeld): // The message returned to the dead-letter queue before its turn.
			a.warn(fmt.Errorf("message %s was not %s because this command no longer holds it: %s",
				id, action.participle, rerun))
		case errors.Is(err, store.ErrConflict):
			a.warn(fmt.Errorf("message %s was not %s, because its record has changed: %s",
				id, action.participle, rerun))
		case triage.IsPerMessageError(err):
			a.warn(fmt.Errorf("message %s stays in the dead-letter queue: %s", id, sanitizeForTerminal(err.Error())))
		case err != nil:
			return err
		}
	}
	if done > 0 && batch.FIFO {
		fmt.Fprintln(a.stderr, "the FIFO groups may have more dead letters:", rerun)
	}
	return action.incompleteError(len(action.deadLetters) - done)
}

func (action deadLetterAction) incompleteError(remaining int) error {
	if remaining > 0 {
		return rejectedErrorf("dead letters not %s, for the reasons above: %d", action.participle, remaining)
	}
	return nil
}

// deadLetterFactsJSON holds the fields of a dead letter's --json form that don't depend on the command.
type deadLetterFactsJSON struct {
	ID               string    `json:"id,omitempty"` // the record's id; empty if the key or operation is not known
	KeyHash          string    `json:"key_hash,omitempty"`
	Operation        string    `json:"operation,omitempty"`
	MessageID        string    `json:"message_id"`
	DeadLetterReason string    `json:"dead_letter_reason,omitempty"` // empty if the broker moved the message
	MovedBySQS       bool      `json:"moved_by_sqs,omitempty"`
	State            string    `json:"state"`
	CompletedSteps   string    `json:"completed_steps,omitempty"` // set only if the operation has not completed
	SentAt           time.Time `json:"sent_at,omitzero"`
}

func newDeadLetterFactsJSON(l triage.DeadLetter, now time.Time) deadLetterFactsJSON {
	v := deadLetterFactsJSON{
		MessageID: l.Message.ID, DeadLetterReason: l.Message.DeadLetterReason,
		State: string(rules.StateOf(&l.Record, now)), CompletedSteps: triage.CompletedSteps(l.Record),
		SentAt: l.Message.SentAt, MovedBySQS: l.WasMovedBySQS(),
	}
	v.Operation = l.Record.Key.Operation
	if key := l.Record.Key; key.ID != "" && !l.LacksOperationName() {
		v.ID = key.StoreID()
		v.KeyHash = key.Hash()
	}
	if l.RecordUnreadable {
		v.State = "unreadable"
	}
	return v
}

// deadLetterCells returns the cells of a preview's columns from TENANT to STATE.
func deadLetterCells(l triage.DeadLetter, now time.Time) []string {
	v := newDeadLetterFactsJSON(l, now)
	if l.Record.State != store.StateAbsent {
		v.State = withCompletedSteps(triage.StateName(dedupe.State(v.State)), l.Record)
	} else if !l.RecordUnreadable {
		v.State = "-"
	}
	tenant, operation, key := keyTableCells(l.Record.Key)
	if l.TenantGuessed {
		tenant, v.State = tenant+"?", v.State+"?"
	}
	if v.Operation == "" {
		operation = "?"
	}
	reason := cmp.Or(v.DeadLetterReason, "-")
	if v.MovedBySQS {
		reason = "moved by SQS"
	}
	return []string{tenant, operation, key, formatAge(now, v.SentAt), reason, v.State}
}
