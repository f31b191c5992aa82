package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file contains the rules for taking over another worker's operation. The other worker may have run a different
// version of the program, with a different recovery strategy or handler. It may also use a different provider and
// belong to a different reconcile group (a set of workers that may look up each other's outcomes).
//
// The rules detect such differences from two fields of the record, Recovery and Downstream.KeyExpiresAt. The latter is
// shortly before the provider may forget the idempotency key (the downstream key). It is set only if a rerun relies on
// the provider recognizing that key.

// A codedReason pairs a machine-readable reason code with a message for operators.
type codedReason struct {
	code store.ReasonCode
	text string
}

// Messages that explain why a claim was not allowed to run. Those covered in the guides start with their reason code.
const (
	reasonKeyExpired     = "the provider may have forgotten an earlier attempt"
	reasonKeyNotReliedOn = "key_not_relied_on: only its key protects an earlier attempt, " +
		"and this worker's recovery does not rely on keys"
	reasonUnprotectedAttempt = "unprotected_attempt: an attempt under AtLeastOnce may have taken effect; " +
		"search by the request's details"
	reasonJobOverSteps = "job_over_steps: a Job would repeat the steps that were started; " +
		"deploy the handler with those steps again"
	reasonStepsNotVouchedFor = "steps_not_vouched_for: " +
		"its steps were started by another kind of handler or recovery; " +
		"deploy that again, or allow a retry if the present handler has the same steps"
)

// reliesOnDownstreamKey reports whether an earlier attempt may have had an unrecorded side effect, and a rerun depends
// on the provider recognizing the idempotency key to avoid duplicating it.
func reliesOnDownstreamKey(rec *store.Record) bool {
	return rec.MayHaveUnrecordedEffect() && !rec.Downstream.KeyExpiresAt.IsZero()
}

// PreventsRepeat reports whether the record of an unfinished operation guarantees that no claim will duplicate a
// possible side effect. That holds if a claim would either mark the outcome unknown, or retry with the same key while
// the provider still remembers it.
func PreventsRepeat(rec *store.Record) bool {
	if rec.State == store.StateInProgress {
		// Only AtLeastOnce can duplicate an interrupted step. Its records have mode Rerun and no key expiry.
		return rec.Recovery.Mode != store.Rerun || !rec.Downstream.KeyExpiresAt.IsZero()
	}
	return rec.State == store.StateRetryable && reliesOnDownstreamKey(rec)
}

// checkProviderWillDedupe returns the reason why the provider might not recognize a retry as a duplicate: the provider
// may have forgotten the downstream key, the earlier attempt may not have sent one, or this worker is not configured to
// expect deduplication. It returns the zero value if the provider will deduplicate the retry or does not need to.
func (m *stateMachine) checkProviderWillDedupe(rec *store.Record, e Claim) codedReason {
	// The provider may deduplicate only some of a handler's steps. Count on deduplication only if the record shows
	// which step was interrupted, because the new handler could otherwise begin with a step that is not deduplicated.
	stepReliesOnKey := e.StepReliesOnKey && interruptedStepIndex(rec) >= 0
	allowsRepeats := e.Mode == store.Rerun && m.DownstreamKeyTTL <= 0
	switch {
	case hasUnprotectedAttempt(rec) && !allowsRepeats:
		return codedReason{store.ReasonUnprotectedAttempt, reasonUnprotectedAttempt}
	case m.downstreamKeyExpired(rec.MayHaveUnrecordedEffect()):
		return codedReason{store.ReasonKeyExpired, reasonKeyExpired}
	// A retry is safe only if the provider deduplicates it, but this worker is not configured to assume that it will.
	case reliesOnDownstreamKey(rec) && m.DownstreamKeyTTL <= 0 && !stepReliesOnKey:
		return codedReason{store.ReasonKeyNotReliedOn, reasonKeyNotReliedOn}
	}
	return codedReason{}
}

// hasUnprotectedAttempt reports whether an attempt under AtLeastOnce may have taken effect, and nobody has checked.
func hasUnprotectedAttempt(rec *store.Record) bool {
	return rec.UnknownEffect == store.UnknownEffectOpen && rec.Recovery.Mode == store.Rerun &&
		rec.Downstream.KeyExpiresAt.IsZero()
}

// checkHandlerCompatible returns the reason why this claim's handler cannot safely resume from the recorded steps, or
// the zero value if it can.
//
// A retry skips a completed step only if the handler runs it through dedupe.Step. A consumer.Job never does, so it
// would repeat the side effect. A plain handler (one whose recovery does not require steps) might, but there is no way
// to know before it runs, so it may take over only from another plain handler.
func checkHandlerCompatible(rec *store.Record, e Claim) codedReason {
	switch {
	// There are no completed or interrupted steps that the handler could repeat.
	case !rec.Partial() && interruptedStepIndex(rec) < 0:
		return codedReason{}
	case e.IsJob:
		return codedReason{store.ReasonJobOverSteps, reasonJobOverSteps}
	case e.HandlerKind == store.HandlerPlain && rec.Recovery.HandlerKind != store.HandlerPlain:
		return codedReason{store.ReasonStepsNotVouchedFor, reasonStepsNotVouchedFor}
	}
	return codedReason{}
}

// deferToOtherWorkerVersion rejects a claim so that a different version of the worker can run the operation, for
// example during a rolling deploy. The attempt is counted, so that an operator is eventually alerted if no such worker
// takes over.
func (m *stateMachine) deferToOtherWorkerVersion(next *store.Record, reason codedReason) Decision {
	next.Retry.Attempt++
	d := m.retryOrExhaust(next, reason.text, 0).withReasonCode(reason.code)
	// If attempts remain, write the new count but tell the caller that its claim was rejected.
	if d.Outcome == outcome.Applied {
		d.Outcome = outcome.NotAllowed
		d.RejectReason = reason.text
	}
	return d
}

// CanReconcile reports whether a reconciler in the given group may resolve the record's interrupted step. reliesOnKey
// is true if the reconciler would skip the lookup and count on the provider to deduplicate a retry.
//
// The group must match because another group's lookup function may query a different provider and find nothing there.
// The recovery strategy must match because it determines how the downstream key was sent. A provider does not
// deduplicate by a searchable reference, and may not support searching by idempotency key.
func CanReconcile(rec *store.Record, group string, reliesOnKey bool) bool {
	return rec.Recovery.ReconcileGroup == group && WasSentAsIdempotencyKey(rec) == reliesOnKey
}

// IsSingleStepOperation reports whether the operation consists solely of the interrupted step. A reconciler may
// complete only such operations, because any other handler has code to run after the step. Checking for a consumer.Call
// is not enough: after a rollback, its record may contain steps written by a multi-step handler.
func IsSingleStepOperation(rec *store.Record) bool {
	return rec.Recovery.HandlerKind == store.HandlerCall &&
		len(rec.Steps) == 1 && rec.Steps[0].Name == rec.Key.Operation
}

// IsCall reports whether the operation is a consumer.Call, even if its step is not recorded yet.
func IsCall(rec *store.Record) bool {
	return IsSingleStepOperation(rec) || rec.Recovery.HandlerKind == store.HandlerCall && len(rec.Steps) == 0
}

// WasJobHandlerRejected reports whether the last claim was rejected because its handler is a Job.
func WasJobHandlerRejected(rec *store.Record) bool { return rec.ReasonCode == store.ReasonJobOverSteps }

// WasPlainHandlerRejected reports whether the last claim was rejected because the new handler might not contain the
// steps that an earlier attempt started. An operator can let the handler run with [ActionAllowRetry].
func WasPlainHandlerRejected(rec *store.Record) bool {
	return rec.ReasonCode == store.ReasonStepsNotVouchedFor
}

// ProviderMayNotDedupe reports whether a claim marked the outcome unknown because the provider might not have
// recognized a retry as a duplicate.
func ProviderMayNotDedupe(rec *store.Record) bool {
	return rec.ReasonCode == store.ReasonKeyNotReliedOn || rec.ReasonCode == store.ReasonKeyExpired ||
		rec.ReasonCode == store.ReasonUnprotectedAttempt
}

// downstreamKeyExpired reports whether an attempt may have had a side effect and it is too late to repeat its request.
func (m *stateMachine) downstreamKeyExpired(mayHaveEffect bool) bool {
	deadline := m.RepeatDeadline(m.rec)
	return mayHaveEffect && !deadline.IsZero() && m.laterNow.After(deadline)
}

// keyExpiredSinceClaim is like downstreamKeyExpired, but for a running attempt. If the key had already expired at the
// claim, an operator has allowed this attempt after checking with the provider, so it may send its request.
func (m *stateMachine) keyExpiredSinceClaim(mayHaveEffect bool) bool {
	allowedByOperator := restartKeptKeys(m.rec) && m.RepeatDeadline(m.rec).Before(m.rec.Lease.ClaimedAt)
	return m.downstreamKeyExpired(mayHaveEffect) && !allowedByOperator
}

// keyFirstSentAt returns the earliest time at which the provider may have seen rec's current downstream keys. A
// provider may count a key's lifetime from then, even if that request failed. The result is zero between the decision
// to allow a retry and the next claim, because that retry does not depend on the key.
func keyFirstSentAt(rec *store.Record) time.Time {
	if restartKeptKeys(rec) && !rec.Retry.FirstAttemptAt.IsZero() {
		return rec.CreatedAt
	}
	return rec.Retry.FirstAttemptAt
}

// restartKeptKeys reports whether an operator has ever allowed a retry without changing the downstream keys.
func restartKeptKeys(rec *store.Record) bool {
	rotations := rec.Downstream.KeyEpoch
	if rotations > rec.Retry.Restarts { // Only the first retry of an imported record skips keys.
		rotations = max(rotations-MaxLostKeyRotations, 0)
	}
	return rec.Retry.Restarts > rotations
}

// RepeatDeadline returns the last moment at which a request of rec may be sent again, or the zero time if there is no
// limit. It checks the stored expiry as well as the configured key TTL, because a deploy may have changed the TTL.
func (r Rules) RepeatDeadline(rec *store.Record) time.Time {
	stored, configured := rec.Downstream.KeyExpiresAt, KeyExpiry(keyFirstSentAt(rec), r.DownstreamKeyTTL)
	if stored.IsZero() || !configured.IsZero() && configured.Before(stored) {
		return configured
	}
	return stored
}

// maxKeyMargin is the most time that [KeyExpiry] allows for a request to reach the provider.
const maxKeyMargin = 5 * time.Minute

// KeyExpiry returns the time after which a key that was first sent at t must not be sent again, or the zero time if t
// or keyTTL is not set. It leaves a margin, because the provider must still remember the key when the request arrives.
func KeyExpiry(t time.Time, keyTTL time.Duration) time.Time {
	if keyTTL <= 0 || t.IsZero() {
		return time.Time{}
	}
	return t.Add(keyTTL - min(keyTTL/4, maxKeyMargin)).Truncate(time.Millisecond)
}
