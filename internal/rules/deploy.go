package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file says who may go on with the work of another worker. That worker may be another version of the program,
// with another recovery or handler. It may also belong to another reconcile group (the workers that may look up each
// other's outcomes), and pay at another provider.
//
// The record holds what the rules need to tell them apart: its Recovery, and Downstream.KeyExpiresAt. The latter is set
// if a rerun relies on the provider to recognize its idempotency key (the downstream key), and says when the provider
// may forget it.

// A codedReason has a code for rules and tools, and a text for operators.
type codedReason struct {
	code store.ReasonCode
	text string
}

// The texts of the reasons that keep a claim from running. Those that the guides explain repeat their code.
const (
	reasonKeyExpired     = "the provider may have forgotten an earlier attempt"
	reasonKeyNotReliedOn = "key_not_relied_on: only its key protects an earlier attempt, " +
		"and this worker's recovery does not rely on keys"
	reasonJobOverSteps = "job_over_steps: a Job would repeat the steps that were started; " +
		"deploy the handler with those steps again"
	reasonStepsNotVouchedFor = "steps_not_vouched_for: " +
		"its steps were started by another kind of handler or recovery; " +
		"deploy that again, or allow a retry if the present handler has the same steps"
)

// reliesOnDownstreamKey reports whether only the provider's memory of a key keeps a rerun from repeating a side effect.
// MayHaveUnrecordedEffect says that an earlier attempt may have had a side effect that the record does not
// show as completed.
func reliesOnDownstreamKey(rec *store.Record) bool {
	return rec.MayHaveUnrecordedEffect() && !rec.Downstream.KeyExpiresAt.IsZero()
}

// PreventsRepeat reports whether no claim can repeat what an unfinished operation may have done. Either the claim makes
// the outcome unknown, or it sends the same key, and only while the provider remembers that key.
func PreventsRepeat(rec *store.Record) bool {
	if rec.State == store.StateInProgress {
		// Only Rerun repeats an interrupted step, and only AtLeastOnce does so without relying on its key.
		return rec.Recovery.Mode != store.Rerun || !rec.Downstream.KeyExpiresAt.IsZero()
	}
	return rec.State == store.StateRetryable && reliesOnDownstreamKey(rec)
}

// checkProviderWillDedupe says why the provider might not recognize this claim's request as a repeat: it may have
// forgotten the key, or the new worker's recovery no longer promises that it honors keys. It returns the zero reason if
// the key protects the request, or if the request needs no protection.
func (m *stateMachine) checkProviderWillDedupe(rec *store.Record, e Claim) codedReason {
	// A recovery may rely on keys for some steps, and on lookups for others. That helps only if the record names the
	// interrupted step. Otherwise the new handler may begin with a different step, which no key protects.
	stepReliesOnKey := e.StepReliesOnKey && interruptedStepIndex(rec) >= 0
	switch {
	case m.downstreamKeyExpired(rec.MayHaveUnrecordedEffect()):
		return codedReason{store.ReasonKeyExpired, reasonKeyExpired}
	// The earlier attempt relied on its key, but this worker has no key TTL, either in general or for that step.
	case reliesOnDownstreamKey(rec) && m.DownstreamKeyTTL <= 0 && !stepReliesOnKey:
		return codedReason{store.ReasonKeyNotReliedOn, reasonKeyNotReliedOn}
	}
	return codedReason{}
}

// checkHandlerCompatible says why this claim's handler must not run over the steps that were started.
// It returns the zero reason if the handler may run.
//
// A retry skips a completed step only if its handler asks for it through dedupe.Step. A consumer.Job never does, and
// would repeat the side effect. A plain handler, whose recovery does not require steps, may or may not. That shows only
// afterwards, so it may follow only another plain handler.
func checkHandlerCompatible(rec *store.Record, e Claim) codedReason {
	switch {
	// No step has completed (Partial) or was left without a definite result, so there is none to repeat.
	case !rec.Partial() && interruptedStepIndex(rec) < 0:
		return codedReason{}
	case e.IsJob:
		return codedReason{store.ReasonJobOverSteps, reasonJobOverSteps}
	case e.HandlerKind == store.HandlerPlain && rec.Recovery.HandlerKind != store.HandlerPlain:
		return codedReason{store.ReasonStepsNotVouchedFor, reasonStepsNotVouchedFor}
	}
	return codedReason{}
}

// deferToOtherWorkerVersion rejects a claim, and leaves the operation to another version of the worker,
// as in a rolling deploy.
// The attempt counts, so the operation reaches an operator if no such worker comes.
func (m *stateMachine) deferToOtherWorkerVersion(next *store.Record, why codedReason) Decision {
	next.Retry.Attempt++
	d := m.retryOrExhaust(next, why.text, 0).withReasonCode(why.code)
	// Attempts are left. The new count is written, but the caller must learn that it did not get the claim.
	if d.Outcome == outcome.Applied {
		d.Outcome = outcome.NotAllowed
		d.RejectReason = why.text
	}
	return d
}

// CanReconcile reports whether a reconciler of group may resolve the record's interrupted step.
// reliesOnKey says that its resolution relies on the step's key, and needs no lookup.
//
// The lookup function of another group may know another provider, and would truthfully find nothing.
// The kind of recovery must match too. A provider does not deduplicate by a key that was sent only as a searchable
// reference, and a lookup may not find a key that was sent only as an idempotency key.
func CanReconcile(rec *store.Record, group string, reliesOnKey bool) bool {
	recordReliesOnKey := !rec.Downstream.KeyExpiresAt.IsZero()
	return rec.Recovery.ReconcileGroup == group && recordReliesOnKey == reliesOnKey
}

// IsSingleStepOperation reports whether the interrupted step is all that the operation consists of. Only then may a
// reconciler complete it: any other handler has code after its step.
// A consumer.Call has one step, but after a rollback it can meet the steps of a longer handler.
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

// WasPlainHandlerRejected reports whether the last claim was rejected because its handler may lack the steps
// that were started.
// [ActionAllowRetry] lets such a handler run.
func WasPlainHandlerRejected(rec *store.Record) bool {
	return rec.ReasonCode == store.ReasonStepsNotVouchedFor
}

// ProviderMayNotDedupe reports whether a claim has made the outcome unknown, because the provider might not have
// recognized another run as a repeat.
func ProviderMayNotDedupe(rec *store.Record) bool {
	return rec.ReasonCode == store.ReasonKeyNotReliedOn || rec.ReasonCode == store.ReasonKeyExpired
}

// downstreamKeyExpired reports whether the provider may have forgotten the key of an attempt that may have had a side
// effect. The expiry stored in the record counts too, because a later deploy may have a longer key TTL, or none.
func (m *stateMachine) downstreamKeyExpired(mayHaveEffect bool) bool {
	over := func(t time.Time) bool { return !t.IsZero() && m.laterNow.After(t) }
	return mayHaveEffect && (over(m.rec.Downstream.KeyExpiresAt) ||
		over(m.downstreamKeyExpiry(m.rec.Retry.FirstAttemptAt)))
}

// downstreamKeyExpiry returns until when the caller's provider remembers a key that it first saw at t.
// It is zero if the caller does not rely on keys.
func (m *stateMachine) downstreamKeyExpiry(t time.Time) time.Time {
	if m.DownstreamKeyTTL <= 0 || t.IsZero() {
		return time.Time{}
	}
	return t.Add(m.DownstreamKeyTTL).Truncate(time.Millisecond)
}

// stepKeyExpiry returns until when the provider remembers the key of a step that begins now. It is for recoveries that
// rely on keys for some steps, and on lookups for others. It is zero for a step with a lookup.
func (m *stateMachine) stepKeyExpiry(e StartStep) time.Time {
	if e.KeyTTL <= 0 {
		return time.Time{}
	}
	return m.now.Add(e.KeyTTL).Truncate(time.Millisecond)
}
