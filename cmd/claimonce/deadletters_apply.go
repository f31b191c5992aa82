package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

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
