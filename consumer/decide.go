package consumer

import (
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/reasons"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// afterClaim decides what happens to a message whose key could not be claimed.
func (j *job) afterClaim(a *engine.Answer) (d queue.Disposal) {
	fate, rec := a.Fate(), &a.Record
	switch {
	case fate == engine.FateDone:
		d.Disposition = queue.Acked
	case fate == engine.FateKeyReuse && j.route.cfg.Compare == nil && a.AddsOnlyNulls(j.request):
		d = deadLetter(deadletter.KeyReuse, reasons.OnlyNullsAdded)
	case fate.Final():
		if d = finalLetter(fate, rec); fate == engine.FateKeyReuse && j.Message.Unopened != "" {
			d.Detail = withHint(j.Message, d.Detail) // An envelope differs with each sending.
		}
	case fate == engine.FatePending:
		d = j.pending(*rec, j.waitedEnough(*rec))
	case fate == engine.FateBusy:
		ran := j.route.ledger.Now().Sub(rec.ClaimedAt)
		d = worker.Nack(away.WhileBusy(a.RetryAfter, ran, j.Message.Receives, rec.Attempt))
	default:
		d = worker.Nack(j.route.backoff().AfterFailure(max(rec.Attempt, 1)))
	}
	if d.Attempts = rec.Attempt; fate == engine.FateExhausted { // The record has already started to count anew.
		d.Attempts = j.route.ledger.Rules().AttemptBound
	}
	return d
}

// afterRun decides what happens to a message after its handler has run, even if the outcome was not recorded.
func (j *job) afterRun(op *engine.Operation, r *engine.Report) (d queue.Disposal) {
	switch fate := r.Fate(); {
	case fate == engine.FateDone:
		d.Disposition = queue.Acked
	case fate == engine.FateUnrecorded, j.Lost() != nil:
		// A late ack does no harm, but anything else could disturb the message's next worker.
		d.Disposition = queue.Abandoned
	case fate.Final():
		if d = finalLetter(fate, &r.Record); r.NoticeErr != nil {
			d.Detail = "its notice failed, so tell the customer by hand; " + d.Detail // A source may cut a long detail.
		}
	case fate == engine.FatePending:
		d = j.pending(r.Record, false)
	case j.Interrupted():
		d = j.HandBack()
	case r.Delay > 0:
		d = worker.Nack(r.Delay)
	case r.Panicked() && j.Message.Group != "": // A panic is no outage, so its group should not wait for hours.
		d = worker.Nack(j.route.backoff().AfterPanic(r.Record.Attempt, j.route.ledger.Rules().AttemptBound))
	default:
		d = worker.Nack(j.route.backoff().AfterFailure(r.Record.Attempt))
	}
	d.Attempts = op.Attempt()
	return d
}

// pending lets a message wait until its unknown outcome is resolved.
func (j *job) pending(rec store.Record, giveUp bool) queue.Disposal {
	if giveUp || j.Message.Group != "" && j.route.cfg.SkipPending {
		return advisedLetter(deadletter.Pending, "the outcome is unknown ("+rec.Reason+")", &rec)
	}
	return worker.Nack(j.route.pendingDelay(rec))
}

func (j *job) waitedEnough(rec store.Record) bool {
	// A first delivery may come from a redrive. It hears the reconciler's next answer before it is dead-lettered again.
	if j.Message.Receives == 1 && j.route.untilNextQuestion(rec) > 0 {
		return false
	}
	return j.route.unknownFor(rec) >= j.route.cfg.PendingBound
}

func (r *route) backoff() away.Backoff {
	return away.Backoff{First: r.cfg.Backoff, Max: r.cfg.BackoffMax}
}

// pendingDelay lasts until the reconciler has probably had its next answer. With no question ahead, it doubles.
func (r *route) pendingDelay(rec store.Record) time.Duration {
	if d := r.untilNextQuestion(rec); d > 0 {
		return away.UntilAnswer(d)
	}
	return away.AsLongAgain(r.unknownFor(rec), r.tuning.PendingBackoff, r.tuning.PendingBackoffMax)
}

// untilNextQuestion is not positive if the reconciler is absent, is late or has given up.
func (r *route) untilNextQuestion(rec store.Record) time.Duration {
	if r.reconciler == nil {
		return 0
	}
	return r.reconciler.AskFrom(rec).Sub(r.ledger.Now())
}

func (r *route) unknownFor(rec store.Record) time.Duration {
	if rec.AttentionAt.IsZero() {
		return 0
	}
	return r.ledger.Now().Sub(rec.AttentionAt)
}
