package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file has the rules for a repeatable job, which is a consumer.Job under AtLeastOnce. Its application says that a
// repeat does no harm, so nobody has to find out whether an attempt took effect. If it keeps failing, or fails
// permanently, it is exhausted: its message becomes a dead letter, and any other message with its key runs it again.
//
// The record's Recovery.Mode cannot identify such a job: it is Rerun under SameKey too, and each claim overwrites it.
// So the first claim sets Recovery.RepeatableJob, and a claim by any other handler or recovery clears it permanently.

// isRepeatableJob tells AtLeastOnce from SameKey by HandlerKind. HandlerPlain means that the recovery does not require
// side effects to be inside dedupe.Step, and SameKey always requires that.
func (c Claim) isRepeatableJob() bool {
	return c.IsJob && c.Mode == store.Rerun && c.HandlerKind == store.HandlerPlain
}

// terminateJob ends a repeatable job that gives up although it may have had a side effect. Its state is "terminated",
// because "failed" would promise that nothing happened. The reason code keeps the possible side effect.
func (m *stateMachine) terminateJob(next *store.Record, reason string) Decision {
	return m.decideWrite(m.toTerminated(next, reason), outcome.Applied).withReasonCode(store.ReasonJobGivenUp)
}

// EndedInDoubt reports whether a job was terminated although an attempt may have taken effect.
func EndedInDoubt(rec *store.Record) bool {
	return rec.ReasonCode == store.ReasonJobMayHaveEffect || rec.ReasonCode == store.ReasonJobGivenUp
}

// hasAttemptsLeft reports whether rec may start another attempt.
func (r Rules) hasAttemptsLeft(rec *store.Record) bool {
	return rec.Retry.Attempt < r.MaxAttempts || r.UnlimitedJobAttempts && rec.IsRepeatableJob()
}

// applyPaymentRules is for a claim that is no repeatable job. It takes the job's exemptions from the record.
func applyPaymentRules(next *store.Record) {
	if next.IsRepeatableJob() {
		clearOutage(next) // The job's outage has no date in the attention index, so the next failure starts a new one.
	}
	next.Recovery.RepeatableJob = false
}

// unlistJob keeps an unfinished repeatable job out of the attention index, and lets its record expire. Its message is
// in the queue or in the dead-letter queue, so no record has to remind anybody of it. Every write passes through here.
//
// A job whose outcome is or was unknown needs attention until it ends, because its handler has asked for an operator.
func (m *stateMachine) unlistJob(next *store.Record) {
	wasUnknown := next.Attention.Reasons&store.AttentionUnknown != 0
	switch {
	case next.IsRepeatableJob() && !next.Terminal() && !wasUnknown:
		next.Attention = store.Attention{}
		// A running job cannot expire: the window is longer than a lease, and each renewal moves the expiry.
		next.ExpiresAt = m.recordExpiresAt(next)
	case next.State == store.StateInProgress:
		next.ExpiresAt = time.Time{}
	}
}
