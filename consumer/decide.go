package consumer

import (
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// afterClaim decides what happens to a message whose key could not be claimed.
func (j *job) afterClaim(a engine.Answer) (d queue.Disposal) {
	attempts := a.Record.Attempt
	switch a.Outcome { //nolint:exhaustive // A claim has no other outcomes, and a nack is always safe.
	case dedupe.OutcomeReplay:
		d.Disposition = queue.Acked
	case dedupe.OutcomeBusy:
		d = worker.Nack(j.delayWhileBusy(a))
	case dedupe.OutcomePending:
		d = j.pending(a.Record, j.waitedEnough(a.Record))
	case dedupe.OutcomeFailed:
		d = deadLetter(deadletter.Failed, a.Record.Reason)
	case dedupe.OutcomeExhausted:
		d, attempts = exhausted(deadletter.Exhausted, a.Record), j.c.ledger.Rules().AttemptBound
	case dedupe.OutcomeMismatch:
		d = deadLetter(deadletter.KeyReuse, "the key was used for another request; send this one under a new key")
		if a.Record.Role != store.RolePerform {
			d = deadLetter(deadletter.SharedName, deadletter.Advice(deadletter.SharedName))
		}
	default:
		d = worker.Nack(j.c.attemptDelay(1))
	}
	d.Attempts = attempts
	return d
}

// afterRun decides what happens to a message after its handler has run, even if the outcome was not recorded.
func (j *job) afterRun(op *engine.Operation, r *engine.Report) queue.Disposal {
	d := queue.Disposal{Disposition: queue.Abandoned}
	switch {
	case r.Err != nil: // The outcome is not recorded, or another worker owns the operation now.
	case r.State == store.StateCompleted:
		d.Disposition = queue.Acked
	case j.Lost() != nil: // A late ack does no harm, but anything else could disturb the message's next worker.
	case r.Outcome == dedupe.OutcomeExhausted && r.Event == (rules.Fail{}).Name():
		d = exhausted(deadletter.Permanent, r.Record)
	case r.Outcome == dedupe.OutcomeExhausted:
		d = exhausted(deadletter.Exhausted, r.Record)
	case r.State == store.StateFailed:
		d = deadLetter(deadletter.Failed, r.Record.Reason)
	case r.State == store.StateUnknown:
		d = j.pending(r.Record, false)
	case r.State == store.StateReleased && j.Interrupted():
		d = worker.Nack(0)
	case r.State == store.StateReleased && r.Delay > 0:
		d = worker.Nack(r.Delay)
	case r.State == store.StateReleased:
		d = worker.Nack(j.c.attemptDelay(r.Record.Attempt))
	}
	d.Attempts = op.Attempt() // An exhausted record has already started to count anew.
	return d
}

// pending lets a message wait until its unknown outcome is resolved.
func (j *job) pending(rec store.Record, giveUp bool) queue.Disposal {
	if rec.NeedsAttention&store.AttentionDeclined != 0 { // No reconciler will answer.
		return exhausted(deadletter.Permanent, rec)
	}
	if giveUp || j.Message.Group != "" && j.c.cfg.PendingGroups == PendingSkip {
		return deadLetter(deadletter.Pending,
			"the outcome is unknown ("+rec.Reason+"); resolve the record, then move the message back to its queue")
	}
	return worker.Nack(j.c.pendingDelay(rec))
}

func (j *job) waitedEnough(rec store.Record) bool {
	// A first delivery may come from a redrive. It hears the reconciler's next answer before it is dead-lettered again.
	if j.Message.Receives == 1 && j.c.untilNextQuestion(rec) > 0 {
		return false
	}
	return j.c.unknownFor(rec) >= j.c.cfg.PendingBound
}

func exhausted(reason string, rec store.Record) queue.Disposal {
	return deadLetter(reason, rec.Reason+"; "+deadletter.Advice(reason))
}

func deadLetter(reason, detail string) queue.Disposal {
	return queue.Disposal{Disposition: queue.DeadLettered, Reason: reason, Detail: detail}
}
