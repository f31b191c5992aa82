package rules

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// override carries out a person's decision. None applies while the owner is presumed alive.
func (m *machine) override(e Override) Decision {
	next := clone(m.rec)
	switch {
	case e.Action == ActionImport:
		return m.imported(e)
	case m.absent():
		return m.disallow(whyAbsent)
	case m.rec.State == store.StateInProgress && !m.leaseOver():
		return m.disallowUntil(m.rec.LockedUntil, whyAlive)
	case e.Action == ActionAllowRetry:
		return m.overridden(next, e)
	case e.Action == ActionCorrect:
		return m.correct(e)
	case e.Action == ActionForget && (m.rec.State == store.StateInProgress || m.rec.InDoubt()):
		// With the old step keys, the provider would answer the corrected request with the old payment.
		// With new ones, both could take effect.
		return m.disallow("it may have had an effect: resolve it first, then forget it")
	case e.Action == ActionForget && m.rec.HalfDone():
		return m.disallow("a step has taken effect, so its key cannot serve another request")
	case e.Action == ActionForget:
		next.Fingerprint = ""
		next.Marks = nil
		next.Labels = nil
		return m.overridden(next, e)
	case e.Action == ActionDismiss && m.rec.Undispatched(): // The messages were sent by hand, or are unwanted.
		return m.write(m.sent(next), outcome.Applied)
	case e.Action == ActionDismiss && m.rec.State == store.StateRetryable:
		endRefusals(next)
		next.NeedsAttention = 0
		next.AttentionAt = time.Time{}
		next.ExpiresAt = m.expiry(next)
		return m.write(next, outcome.Applied)
	case e.Action == ActionDismiss:
		return m.disallow("only a retryable record or unsent messages can be dismissed; resolve an unknown outcome")
	}
	return m.disallow("there is no such action")
}

// correct replaces a stored result. The record stays completed throughout, so no duplicate can run.
func (m *machine) correct(e Override) Decision {
	switch {
	case m.rec.State != store.StateCompleted:
		return m.disallow("only a completed operation has a result to correct")
	case e.Result == nil || len(e.Result.Outgoing) > 0:
		return m.disallow("a correction needs a Result without outgoing messages")
	case m.rec.Undispatched():
		return m.disallow("its messages are not sent yet; wait for that, or dismiss them")
	case m.rec.Result != nil && m.rec.Result.Replay != store.ReplayStored:
		return m.disallow("its handler forbids storing the result")
	}
	next := withoutResult(clone(m.rec))
	if m.rec.Outgoing > 0 {
		// The sent messages go with the old result. A late repeat of the owner's completion must not bring them back.
		next.Owner = e.NewOwner
	}
	return m.write(m.toCompleted(next, e.Result), outcome.Applied)
}

// overridden starts a new series of attempts. The old owner can no longer report.
func (m *machine) overridden(next *store.Record, e Override) Decision {
	endRefusals(next)
	forgetRun(next)
	if m.rec.State == store.StateUnknown || m.rec.State == store.StateInProgress {
		next.NeedsAttention |= store.AttentionUnknown
	}
	noEffect := m.rec.State == store.StateFailed || m.rec.State == store.StateRetryable && !m.rec.MayHaveEffect
	if noEffect || m.rec.State == store.StateCompleted || e.Action == ActionForget {
		// The provider would answer the old keys from memory. After a doubt, that memory prevents a second effect.
		next.KeyEpoch++
	}
	next.MayHaveEffect = !noEffect
	next.Owner = e.NewOwner
	next.Attempt = 0
	next.FirstAttemptAt = time.Time{}
	next.KeyExpiresAt = time.Time{}
	if DisallowedPlain(m.rec) { // The person vouches that the present handler has these steps: see whyStepsWouldRepeat.
		next.Handler = store.HandlerPlain
	}
	closeSteps(next)
	if last := len(next.Marks) - 1; noEffect && last >= 0 && next.Marks[last].State == store.StepDeclined {
		next.Marks[last].State, next.Marks[last].Text = store.StepNotBegun, "" // Nothing has compensated it yet.
	}
	next.ReplyEpoch++
	return m.write(m.toRetryable(next, e.Reason, 0), outcome.Applied)
}

// RerunFailed reports whether an operation has failed after a person's allow-retry or forget.
// The record has forgotten the earlier run, which may have paid. So never tell anybody that it had no effect.
func RerunFailed(rec *store.Record) bool { return rec.State == store.StateFailed && rec.ReplyEpoch > 0 }

// sent records that no outgoing message waits any more, so that the record can expire.
func (m *machine) sent(next *store.Record) *store.Record {
	next.DispatchedAt = m.now
	next.AttentionAt = time.Time{}
	dropAttempt(next)
	if next.ExpiresAt.IsZero() {
		next.ExpiresAt = m.expiry(next)
	}
	return next
}

// dispatched records that the messages were sent, unless an override or another run has replaced them since.
func (m *machine) dispatched(e Dispatched) Decision {
	switch {
	case m.absent() || m.rec.State != store.StateCompleted || !m.owns(e.Owner) || m.rec.ReplyEpoch != e.Epoch:
		return m.stay(outcome.Lost)
	case !m.rec.Undispatched():
		return m.stay(outcome.Repeated)
	case len(e.Only) > 0:
		return m.accepted(e.Only)
	}
	return m.write(m.sent(clone(m.rec)), outcome.Applied)
}

// accepted marks single messages, so that one broken destination does not flood the others with copies.
func (m *machine) accepted(positions []int) Decision {
	next, news := clone(m.rec), false
	if next.Result == nil {
		return m.stay(outcome.Lost)
	}
	for i, o := range next.Result.Outgoing {
		if !o.Accepted && slices.Contains(positions, i) {
			next.Result.Outgoing[i].Accepted = true
			news = true
		}
	}
	if !news {
		return m.stay(outcome.Repeated)
	}
	return m.write(next, outcome.Applied)
}
