package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file contains the rules for repeatable jobs, that is, a consumer.Job under AtLeastOnce. The application has
// declared such a job safe to repeat, so there is no need to find out whether an attempt took effect. A job that keeps
// failing, or fails permanently, becomes exhausted: its message is dead-lettered, and any other message with the same
// key runs it again.
//
// Recovery.Mode is not enough to identify such a job, because SameKey also uses Rerun and every claim overwrites the
// mode. Instead, the first claim sets Recovery.RepeatableJob, and a claim with any other kind of handler or recovery
// strategy clears it permanently.

// isRepeatableJob reports whether the claim is for a consumer.Job under AtLeastOnce. SameKey has the same Mode, but it
// requires side effects to be inside dedupe.Step, so its HandlerKind is never HandlerPlain.
func (c Claim) isRepeatableJob() bool {
	return c.IsJob && c.Mode == store.Rerun && c.HandlerKind == store.HandlerPlain
}

// terminateJob ends a repeatable job that gave up after a possible side effect. It uses StateTerminated because
// StateFailed would guarantee that nothing happened. The reason code records that a side effect is possible.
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

// applyPaymentRules removes a record's repeatable-job status, so that the stricter rules for payments apply. It is
// called when the record is claimed by anything other than a repeatable job.
func applyPaymentRules(next *store.Record) {
	if next.IsRepeatableJob() {
		clearOutage(next) // Jobs don't schedule outage alerts. Reset the timer so that the next failure does.
	}
	next.Recovery.RepeatableJob = false
}

// unlistJob keeps an unfinished repeatable job out of the attention index and lets its record expire. The job's message
// is still in the queue or the dead-letter queue, so the record is not needed as a reminder. It is called for every
// write.
//
// The exception is a job whose outcome has ever been unknown. By reporting an unknown outcome, the handler asked for an
// operator's help, so the record stays in the index until the job finishes.
func (m *stateMachine) unlistJob(next *store.Record) {
	wasUnknown := next.Attention.Reasons&store.AttentionUnknown != 0
	switch {
	case next.IsRepeatableJob() && !next.Terminal() && !wasUnknown:
		next.Attention = store.Attention{}
		// A running job's record cannot expire, because the window is longer than a lease and every renewal extends the
		// expiry.
		next.ExpiresAt = m.recordExpiresAt(next)
	case next.State == store.StateInProgress:
		next.ExpiresAt = time.Time{}
	}
}
