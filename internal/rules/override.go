package rules

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file has the rules for an operator who overrules a record: to allow a retry, to replace a wrong result, or to
// drop unsent outbox messages. The last part marks outbox messages as sent.
//
// A retry must choose its downstream keys, the idempotency keys that go to the provider. They stay the same if nobody
// knows whether an earlier attempt has paid, so that the provider can deduplicate. Otherwise they change.

// applyOperatorOverride carries out an operator's decision. None applies while the owner is presumed alive.
func (m *stateMachine) applyOperatorOverride(e OperatorOverride) Decision {
	switch {
	case e.Action == ActionImport:
		return m.importRecord(e)
	case m.isRecordAbsent():
		return m.reject(rejectAbsent)
	case m.rec.State == store.StateInProgress && !m.leaseExpired():
		return m.rejectUntil(m.rec.Lease.LockedUntil, rejectOwnerAlive)
	case e.Action == ActionAllowRetry:
		return m.allowRetry(e)
	case e.Action == ActionCorrectResult:
		return m.correctResult(e)
	case e.Action == ActionDropMessages && m.rec.HasUnsentMessages(): // They were sent by hand, or are unwanted.
		return m.decideWrite(m.markOutboxDrained(cloneRecord(m.rec)), outcome.Applied)
	case e.Action == ActionDropMessages:
		return m.reject("it has no unsent messages")
	}
	return m.reject("there is no such action")
}

// stampDecidedAt dates an operator's write, so that a bulk decision based on an earlier listing cannot undo it.
func (m *stateMachine) stampDecidedAt(operator string, d Decision) Decision {
	if d.Write && operator != "" {
		d.Next.DecidedAt = m.laterNow
	}
	return d
}

// correctResult replaces a stored result. The record stays completed throughout, so no duplicate can run.
func (m *stateMachine) correctResult(e OperatorOverride) Decision {
	switch {
	case m.rec.State != store.StateCompleted:
		return m.reject("only a completed operation has a result to correct")
	case e.Result == nil || len(e.Result.OutboxMessages) > 0:
		return m.reject("a correction needs a Result without outbox messages")
	// Outbox messages are stored inside the result, so replacing it would lose them.
	case m.rec.HasUnsentMessages():
		return m.reject("its messages are not sent yet; wait for that, or drop them")
	// The handler has kept its result, such as a one-time token, out of the store. An operator must not put it there.
	case m.rec.Result != nil && m.rec.Result.Replay != store.ReplayStored:
		return m.reject("its handler forbids storing the result")
	}
	next := clearResult(cloneRecord(m.rec))
	if m.rec.Outbox.Count > 0 {
		// The sent messages go with the old result. A late repeat of the owner's completion must not bring them back.
		next.Lease.Owner = e.NewOwner
	}
	return m.decideWrite(m.toCompleted(next, e.Result), outcome.Applied)
}

// MaxLostKeyRotations is how often we assume that a record had changed its downstream keys before a restore lost it. If
// an operator imports that operation again and allows a retry, the retry skips so many keys, or the provider might
// repeat an old response. A higher number would make "claimonce compare", which matches a provider's statement to
// records, derive many more keys.
const MaxLostKeyRotations = 4

// allowRetry begins a new series of attempts. NewOwner is a token that no worker holds, so a late result
// from the last claim's owner is rejected.
func (m *stateMachine) allowRetry(e OperatorOverride) Decision {
	if m.rec.State == store.StateCompleted {
		return m.reject(terminalRejectReason(m.rec))
	}
	if m.IsTooEarlyToSearch(m.rec, m.now) {
		return m.rejectUntilSearchable()
	}
	next := cloneRecord(m.rec)
	clearOutage(next)
	// The record is failed or terminated, and none of its steps has completed.
	if m.rec.Terminal() && !m.rec.Partial() && !IsTerminatedEarly(m.rec) {
		dropAllSteps(next) // None of them took effect, and the new run would only repeat their declines.
	}
	// Nobody knows how the last attempt ended: a record in progress gets here only with an expired lease. It still
	// needs attention until the operation ends.
	if m.rec.State == store.StateUnknown || m.rec.State == store.StateInProgress {
		next.Attention.Reasons |= store.AttentionUnknown
	}
	// Unless the side effects are known, UnknownEffect must be set. It keeps a later decline from ending the record as
	// failed, which would promise that nothing happened. UnknownEffectResolved still counts as UnknownEffect: the
	// operator has found no side effect, but a request may be in flight.
	if effectsAreKnown(m.rec) {
		rotateDownstreamKeys(next)
	} else {
		// The keys stay, because the provider's memory prevents a second side effect.
		next.UnknownEffect = store.UnknownEffectResolved
	}
	next.Lease.Owner = e.NewOwner
	next.Retry = store.Retry{Restarts: next.Retry.Restarts + 1}
	next.Downstream.KeyExpiresAt = time.Time{}
	// The last claim was rejected because a newly deployed handler might not know the recorded steps, and would repeat
	// them. By allowing the retry, the operator confirms that it does, so checkHandlerCompatible must now let it run.
	if WasPlainHandlerRejected(m.rec) {
		next.Recovery.HandlerKind = store.HandlerPlain // the new handler's kind, which need not use steps
	}
	return m.decideWrite(m.toRetryable(next, e.Reason, 0), outcome.Applied)
}

// effectsAreKnown reports whether the record rules out any side effect beyond its completed steps.
func effectsAreKnown(rec *store.Record) bool {
	// Ending a record clears UnknownEffect, unless it is terminated early. For a job that was terminated although an
	// attempt may have taken effect, the reason code keeps that fact, and EndedInDoubt reads it.
	if rec.Terminal() {
		return !EndedInDoubt(rec) && !IsTerminatedEarly(rec)
	}
	return rec.State == store.StateRetryable && !rec.MayHaveUnrecordedEffect()
}

// rotateDownstreamKeys gives the steps new downstream keys, because the provider would repeat its old responses.
func rotateDownstreamKeys(next *store.Record) {
	if next.Imported { // It may stand for a lost record, which may have used the next keys.
		next.Downstream.KeyEpoch = max(next.Downstream.KeyEpoch, MaxLostKeyRotations)
	}
	next.Downstream.KeyEpoch++
	resetOrDoubtInterruptedStep(next)
	if last := len(next.Steps) - 1; last >= 0 && next.Steps[last].State == store.StepDeclined {
		// Try the declined call again. That is safe only for the last step: a later one may have compensated for it.
		resetStep(&next.Steps[last])
	}
}

// markOutboxDrained records that no outbox message waits any more, so that the record can expire.
func (m *stateMachine) markOutboxDrained(next *store.Record) *store.Record {
	next.Outbox.SentAt = m.now
	next.Outbox.Indexed = false // It leaves the store's index of unsent messages.
	next.Attention.At = time.Time{}
	trimTerminalRecord(next)
	// A record has no expiry while its messages are unsent.
	if next.ExpiresAt.IsZero() {
		next.ExpiresAt = m.recordExpiresAt(next)
	}
	return next
}

// markOutboxSent records that the messages were sent, unless the record belongs to another run by now.
func (m *stateMachine) markOutboxSent(e MarkOutboxSent) Decision {
	switch {
	case m.isRecordAbsent() || m.rec.State != store.StateCompleted || !m.isOwner(e.Owner):
		return m.noChange(outcome.Lost)
	case !m.rec.HasUnsentMessages():
		return m.noChange(outcome.Repeated)
	case len(e.Indexes) > 0:
		return m.markMessagesAccepted(e.Indexes)
	}
	return m.decideWrite(m.markOutboxDrained(cloneRecord(m.rec)), outcome.Applied)
}

// markMessagesAccepted marks single messages, so that one broken destination does not flood the others with copies.
func (m *stateMachine) markMessagesAccepted(positions []int) Decision {
	next, news := cloneRecord(m.rec), false
	if next.Result == nil {
		return m.noChange(outcome.Lost)
	}
	for i, o := range next.Result.OutboxMessages {
		if !o.Accepted && slices.Contains(positions, i) {
			next.Result.OutboxMessages[i].Accepted = true
			news = true
		}
	}
	if !news {
		return m.noChange(outcome.Repeated)
	}
	return m.decideWrite(next, outcome.Applied)
}
