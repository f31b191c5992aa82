package rules

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file has the rules for the owner: the worker that holds the token of the last claim, and reports how its attempt
// ended. Ownership outlasts the lease and ends when the token is replaced, because a late report is better evidence
// than any guess.
//
// The state "failed" promises that nothing took effect, so a customer may order again. An error must therefore not fail
// the record if a step (a recorded call to a provider) has completed, or if an attempt may have paid. Such a record is
// retried, or becomes unknown, or is exhausted: its message is dead-lettered, and an operator is alerted. A
// consumer.Job under AtLeastOnce can also be terminated.

func (m *stateMachine) renewLease(e RenewLease) Decision {
	if m.isRecordAbsent() || m.rec.State != store.StateInProgress || !m.isOwner(e.Owner) {
		return m.noChange(outcome.Lost)
	}
	next := m.cloneForOwner(e.StepOutcomes)
	next.Lease.LockedUntil = m.nowPlus(m.Lease)
	return m.decideWrite(next, outcome.Applied)
}

// complete records the owner's success, even after its lease has ended or somebody has resolved the record.
// [fencedByOperator] has the exception.
func (m *stateMachine) complete(e Complete) Decision {
	mayReport := m.isOwner(e.Owner) && !fencedByOperator(m.rec, e)
	if m.rec.State == store.StateCompleted && mayReport {
		if m.addsMissingResult(e.Result) {
			next := m.cloneForOwner(e.StepOutcomes)
			backfillProviderIDs(next, e.StepOutcomes)
			next.Lease.LockedUntil = m.now // A reconciler may send its messages at once.
			d := m.decideWrite(m.toCompleted(next, e.Result), outcome.Applied)
			// Whoever resolved the record did so without these outbox messages, and does not expect them to go out.
			if d.Next.Outbox.Count > 0 {
				d.Incident = outcome.IncidentContradicted
			}
			return d
		}
		return m.noChange(outcome.Repeated)
	}
	if m.isRecordAbsent() || m.rec.State == store.StateCompleted || !mayReport {
		d := m.noChange(outcome.Lost)
		d.Incident = outcome.IncidentEffectByLostOwner
		return d
	}
	next := m.cloneForOwner(e.StepOutcomes)
	var incident outcome.Incident
	switch m.rec.State {
	case store.StateRetryable, store.StateFailed, store.StateTerminated:
		// Somebody resolved it differently, but nobody has claimed it since. The owner knows better.
		incident = outcome.IncidentContradicted
	case store.StateInProgress, store.StateUnknown:
		if e.NoSteps {
			incident = outcome.IncidentNoStep
		}
	case store.StateAbsent, store.StateCompleted:
	}
	d := m.decideWrite(m.toCompleted(next, e.Result), outcome.Applied)
	d.Incident = incident
	return d
}

// fencedByOperator reports whether an operator has ended the record, and a stalled owner's event must not change it.
func fencedByOperator(rec *store.Record, ev Event) bool {
	e, completes := ev.(Complete)
	switch {
	case rec.EndedBy == "":
		return false
	case !completes: // Any other event could let the operation run again.
		return true
	// A step took effect, so the operator was wrong.
	case rec.State == store.StateTerminated && hasNewCompletedStep(rec, e.StepOutcomes):
		return false
	}
	// A plain completion only reports an effect. A transaction or a message would be a new effect, which the operator
	// has stopped or done by hand.
	return e.CommitsTx || e.Result != nil && len(e.Result.OutboxMessages) > 0
}

// addsMissingResult reports whether the owner brings a result or messages that whoever resolved the
// record did not have.
func (m *stateMachine) addsMissingResult(res *store.Result) bool {
	if m.rec.Outbox.Count > 0 || res == nil {
		return false
	}
	return len(res.OutboxMessages) > 0 || isResultUnknown(m.rec.Result) && !isResultUnknown(res)
}

func isResultUnknown(res *store.Result) bool {
	return res == nil || res.Omitted == store.OmittedNotKnown
}

// failIfNoEffect ends the operation permanently, but only if no attempt can have had an effect. The exception is a
// consumer.Job whose repeat does no harm. That is terminated, because only a failed record promises that nothing
// happened.
func (m *stateMachine) failIfNoEffect(e FailPermanently) Decision {
	ended := m.rec.State == store.StateFailed || m.rec.State == store.StateTerminated
	if ended && m.isOwner(e.Owner) && !hasNewCompletedStep(m.rec, e.StepOutcomes) {
		return m.noChange(outcome.Repeated)
	}
	if !m.canRecordOutcome(e.Owner) {
		return m.handleLateOutcome(e.Owner, e.StepOutcomes)
	}
	next := m.cloneForOwner(e.StepOutcomes)
	var code store.ReasonCode
	switch {
	case e.GivesUp && mayGiveUp(next):
		code = store.ReasonGivenUp
	// A provider call has no recorded end, so it may have paid, whatever the handler's error says.
	case hasStartedStep(next):
		return m.releaseClaim(ReleaseClaim{
			Owner: e.Owner, Cause: CausePlainError, Reason: e.Reason, StepOutcomes: e.StepOutcomes,
		})
	case next.MayHaveEffect() && !isRepeatableJob(next):
		return m.escalateDecline(next, formatDeclineReason(e.Reason, "an earlier attempt may have taken effect"))
	case next.MayHaveEffect():
		return m.terminateJob(next, e.Reason, e.GivesUp)
	case next.Partial(): // Nothing is in doubt, but "failed" would promise that nothing happened.
		return m.decideWrite(m.toExhausted(next, formatDeclineReason(e.Reason, "an earlier step has taken effect")),
			outcome.Exhausted)
	}
	next = m.toFailed(next, e.Reason)
	next.Result = e.Result.Clone()
	return m.decideWrite(next, outcome.Applied).withReasonCode(code)
}

// escalateDecline hands the record to an operator, because "failed" would promise that no attempt had an effect.
// A reconciler cannot help: its lookup would allow a retry, and the provider would decline it again.
func (m *stateMachine) escalateDecline(next *store.Record, reason string) Decision {
	switch {
	case next.Recovery.Mode == store.Rerun: // AtLeastOnce and SameKey allow another run, so a redrive is enough.
		return m.decideWrite(m.toExhausted(next, reason), outcome.Exhausted)
	case next.Attention.Reasons&store.AttentionDeclined != 0:
		return m.noChange(outcome.Repeated)
	}
	next = m.toUnknown(next, reason)
	next.Attention.Reasons |= store.AttentionDeclined
	return m.decideWrite(next, outcome.Applied)
}

// formatDeclineReason explains why a permanent error did not make the record failed.
func formatDeclineReason(reason, but string) string {
	tail := " (but " + but + ")"
	if len(reason)+len(tail) > MaxReasonBytes {
		reason = strings.ToValidUTF8(reason[:MaxReasonBytes-len(tail)], "")
	}
	return reason + tail
}

// canRecordOutcome reports whether this owner may still record an outcome.
func (m *stateMachine) canRecordOutcome(owner string) bool {
	return !m.isRecordAbsent() && m.isOwner(owner) &&
		(m.rec.State == store.StateInProgress || m.rec.State == store.StateUnknown)
}

// writeUnknown makes the outcome unknown. The attempt of a worker that is shutting down is not counted, or a deployment
// could use up the last attempt.
func (m *stateMachine) writeUnknown(next *store.Record, reason string, draining bool) Decision {
	if m.rec.State == store.StateUnknown {
		if slices.Equal(next.Steps, m.rec.Steps) {
			return m.noChange(outcome.Repeated)
		}
		return m.decideWrite(next, outcome.Applied) // Whoever resolves it must know how the steps ended.
	}
	if draining {
		next = uncountAttempt(next)
	}
	return m.decideWrite(m.toUnknown(next, reason), outcome.Applied)
}

func (m *stateMachine) markUnknown(e MarkUnknown) Decision {
	// The owner's unknown outcome also overrules a retryable record, as long as nobody has claimed the record since.
	late := !m.isRecordAbsent() && m.isOwner(e.Owner) && m.rec.State == store.StateRetryable
	if !late && !m.canRecordOutcome(e.Owner) {
		return m.handleLateOutcome(e.Owner, e.StepOutcomes)
	}
	d := m.writeUnknown(m.cloneForOwner(e.StepOutcomes), e.Reason, e.Draining)
	if late {
		d.Incident = outcome.IncidentContradicted
	}
	return d
}

// releaseClaim ends a failed attempt. It first decides whether the attempt may have had an effect, and then whether it
// counts towards MaxAttempts.
func (m *stateMachine) releaseClaim(e ReleaseClaim) Decision {
	if !m.canRecordOutcome(e.Owner) {
		if e.Cause == CauseWithdrawn {
			return m.fenceInFlightClaim(e)
		}
		return m.handleLateOutcome(e.Owner, e.StepOutcomes)
	}
	next := m.cloneForOwner(e.StepOutcomes)
	uncounted := e.Draining || e.UncountAttempt
	switch {
	case e.Cause == CauseNeverStarted, e.Cause == CauseWithdrawn:
		uncounted = true
	// The handler says that nothing happened. Believe it, unless a provider call has no recorded end.
	case e.Cause == CauseNotCommitted && !hasStartedStep(next):
	case !rerunAllowed(next):
		return m.writeUnknown(next, e.Reason, e.Draining)
	case next.Recovery.HandlerKind == store.HandlerCall && !hasStartedStep(next):
		// A consumer.Call has no effect outside its only step, and the owner has reported how that ended.
	case mayHaveUnrecordedEffect(next):
		next.Doubt = store.DoubtOpen
	}
	if e.GivesUp && mayGiveUp(next) {
		return m.decideWrite(m.toFailed(next, e.Reason), outcome.Applied).withReasonCode(store.ReasonGivenUp)
	}
	if e.GivesUp && isRepeatableJob(next) {
		return m.terminateJob(next, e.Reason, e.GivesUp)
	}
	next.RedirectedTo = cmp.Or(e.DigestWithoutURL, next.RedirectedTo)
	// The HTTP client has got the error, and no message is waiting, so there is nothing for an operator to do.
	if isHTTPWithoutEffect(next) {
		return m.releaseWithoutAttention(next, e)
	}
	if e.LastAttempt {
		return m.decideWrite(m.toExhausted(next, e.Reason), outcome.Exhausted)
	}
	if e.Unavailable && m.startOutageClock(next) {
		uncounted = true
	}
	if uncounted {
		return m.decideWrite(m.toRetryable(uncountAttempt(next), e.Reason, e.Delay), outcome.Applied)
	}
	return m.retryOrExhaust(next, e.Reason, e.Delay)
}

// uncountAttempt keeps the attempt from counting towards MaxAttempts.
func uncountAttempt(next *store.Record) *store.Record {
	next.Retry.Attempt = max(next.Retry.Attempt-1, 0)
	return next
}

// fenceInFlightClaim is for a worker that got no response to its claim and gave up. That write may still arrive, and
// would leave the record in progress without a handler. So this changes the record, to make the write's condition fail.
func (m *stateMachine) fenceInFlightClaim(e ReleaseClaim) Decision {
	switch {
	case e.ExpectedRevision != "" && m.rec.Revision == e.ExpectedRevision:
		return m.decideWrite(cloneRecord(m.rec), outcome.Applied) // Only the revision changes.
	case e.ExpectedRevision == "" && e.Claim != nil && m.isRecordAbsent():
		return m.decideWrite(m.withdrawnClaimRecord(*e.Claim, e.Reason), outcome.Applied)
	}
	return m.noChange(outcome.Lost)
}

// withdrawnClaimRecord is a retryable record in place of a claim that never ran.
func (m *stateMachine) withdrawnClaimRecord(e Claim, reason string) *store.Record {
	next := m.newRecord(e)
	next.Retry.Attempt = 0
	next.Retry.FirstAttemptAt = time.Time{}
	next.Lease.LockedUntil = time.Time{}
	return m.toRetryable(next, reason, 0)
}

// CanRestoreOwnerCopy is for a record that was deleted, or restored from a backup, while its handler ran. The owner's
// outcome would be rejected, and a redelivery could pay again. So the owner may write its in-memory copy over the
// stored one, unless somebody has claimed or decided the operation since.
func CanRestoreOwnerCopy(own, stored *store.Record, ev Event, now time.Time) bool {
	// Records expire after Window. From then on, a missing one may mean that another worker finished long ago.
	until := own.Lease.LockedUntil.Add(own.Window)
	_, renews := ev.(RenewLease)
	if _, begins := ev.(StartStep); renews || begins {
		until = own.Lease.LockedUntil // These allow an effect, so they need a lease that nobody can have taken over.
	}
	switch {
	case own.State != store.StateInProgress || !now.Before(until):
		return false
	case stored.State == store.StateAbsent:
		return true
	case stored.Lease.Owner == own.Lease.Owner:
		return stored.State == store.StateInProgress && len(stored.Steps) <= len(own.Steps) &&
			(stored.Lease.HeartbeatAt.Before(own.Lease.HeartbeatAt) || len(stored.Steps) < len(own.Steps))
	}
	earlierAttempt := stored.CreatedAt.Equal(own.CreatedAt) && stored.Lease.Fence < own.Lease.Fence
	final := stored.State == store.StateCompleted || fencedByOperator(stored, ev)
	// Has a reconciler blocked this attempt's keys at the provider, or has somebody restarted or ended the operation?
	decidedSince := stored.Downstream.VoidGeneration > own.Downstream.VoidGeneration ||
		stored.Retry.Restarts > own.Retry.Restarts || stored.Retry.Restarts == own.Retry.Restarts && final
	return earlierAttempt && !decidedSince
}
