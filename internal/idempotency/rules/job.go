package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file has the rules for a repeatable job, which is a consumer.Job under AtLeastOnce. Its application says that a
// repeat does no harm, so nobody has to find out whether an attempt took effect.
//
// The record's Recovery.Mode cannot identify such a job: it is Rerun under SameKey too, and each claim overwrites it.
// So the first claim sets Recovery.RepeatableJob, and a claim by any other handler or recovery clears it permanently.

// isRepeatableJob tells AtLeastOnce from SameKey by HandlerKind. HandlerPlain means that the recovery does not require
// effects to be inside dedupe.Step, and SameKey always requires that.
func (c Claim) isRepeatableJob() bool {
	return c.IsJob && c.Mode == store.Rerun && c.HandlerKind == store.HandlerPlain
}

// isRepeatableJob reports whether only a repeatable job has run the operation. A recorded step proves the opposite,
// because a Job cannot call dedupe.Step.
func isRepeatableJob(rec *store.Record) bool {
	return rec.Recovery.RepeatableJob && len(rec.Steps) == 0
}

// terminateJob ends a repeatable job that may have had an effect. Its state is "terminated", because "failed" would
// promise that nothing happened. The reason code keeps the possible effect, in case an operator allows a retry.
func (m *stateMachine) terminateJob(next *store.Record, reason string, givesUp bool) Decision {
	code := store.ReasonJobMayHaveEffect
	// The handler returned dedupe.GiveUp. This code also lets the engine run its callback to tell the customer.
	if givesUp {
		code = store.ReasonJobGivenUp
	}
	return m.decideWrite(m.toTerminated(next, reason), outcome.Applied).withReasonCode(code)
}

// EndedInDoubt reports whether a job was terminated although an attempt may have taken effect.
func EndedInDoubt(rec *store.Record) bool {
	return rec.ReasonCode == store.ReasonJobMayHaveEffect || rec.ReasonCode == store.ReasonJobGivenUp
}

// IsExhaustedJob reports whether a repeatable job is flagged for operators only because its attempts are used up. That
// stays true while a redrive runs it again. Monitoring counts these separately, because they are less urgent than a
// payment in doubt.
func IsExhaustedJob(rec *store.Record, now time.Time) bool {
	return isRepeatableJob(rec) && rec.Attention.Reasons == store.AttentionExhausted && !IsLongOutage(rec, now)
}
