package rules

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file names the reason why an operation is waiting. No transition rule depends on it.

// A WaitCause is the reason why an operation is waiting.
type WaitCause uint8

// Wait causes, from most to least severe.
const (
	CauseUnknownOutcome  WaitCause = iota // The operation may or may not have taken effect.
	CauseBlindLookup                      // The outcome is unknown, and its lookup function misses known payments.
	CauseLeaseExpired                     // The worker's lease expired before it recorded an outcome.
	CauseTerminatedEarly                  // The operation was terminated, but its last request may have paid.
	CausePartial                          // A step took effect, none is unknown, and the rest need a redelivery.
	CauseStepRejected                     // The handler misused a step. Retries continue.
	CauseExhausted                        // No attempts are left, or no message arrived for the next attempt.
	CauseUnavailable                      // The provider has been unavailable for four hours. Retries continue.
	CauseUnsent                           // The operation completed, but its outbox messages have not been sent.
	CauseRetryable                        // The operation can run again, but its message may have been dead-lettered.
	CauseReconciling                      // The outcome is unknown, and a lookup is running or due.
	CauseHeld                             // The outcome is unknown, and waits for the search to catch up.
	CauseTooEarly                         // The outcome is unknown, and a search could still miss the last request.
	CauseRetrying                         // The record is flagged for attention, but a retry is running or expected.
	CauseNone                             // The operation is running normally or has finished.
)

// NeedsAttention reports whether the operation may wait forever unless an operator acts.
func (c WaitCause) NeedsAttention() bool { return c < CauseReconciling }

func (r Rules) waitCauseOf(rec *store.Record, now time.Time) WaitCause {
	running, waited := rec.State == store.StateInProgress, now.Sub(rec.Attention.At)
	switch {
	case rec.State == store.StateUnknown:
		return r.causeOfUnknown(rec, now)
	case IsTerminatedEarly(rec):
		return CauseTerminatedEarly
	case running && now.After(rec.Lease.LockedUntil.Add(r.MaxClockSkew)):
		return CauseLeaseExpired
	case rec.HasUnsentMessages():
		return CauseUnsent
	case rec.ReasonCode == store.ReasonStepRejected:
		return CauseStepRejected
	case IsLongOutage(rec, now):
		return CauseUnavailable
	case IsFailedJob(rec): // A failed job is exhausted even if it is not flagged for attention.
		return CauseExhausted
	// In all cases after this one, the record is flagged for attention and is either running or retryable.
	case rec.Attention.Reasons == 0:
		return CauseNone
	// A retry does not clear the attention flag, so look for signs of progress: an attempt is running, the operation is
	// being retried during a short provider outage, or its next automatic retry is not yet overdue.
	// After a lookup has found a step late, Attention.At is when its message is expected.
	case running, !rec.Retry.UnavailableSince.IsZero(), AwaitsNextAttempt(rec, r, now), waited < -r.MaxClockSkew:
		return CauseRetrying
	// A step took effect, and the operation has not run since it was resolved. A redrive would finish it, provided that
	// it came from a queue rather than, say, an HTTP request.
	case rec.Partial() && rec.Retry.FirstAttemptAt.IsZero() && rec.Role == store.RolePerform:
		if AllEffectsRecorded(rec) { // That was the handler's only step, so nothing is half done.
			return CauseRetryable
		}
		return CausePartial
	case rec.Attention.Reasons&store.AttentionExhausted != 0:
		return CauseExhausted
	}
	return CauseRetryable
}

func (r Rules) causeOfUnknown(rec *store.Record, now time.Time) WaitCause {
	switch isPlanned := r.isLookupOnSchedule(rec, now); {
	case HasBlindLookup(rec):
		return CauseBlindLookup
	case isPlanned && IsHeld(rec):
		return CauseHeld
	case r.IsTooEarlyToSearch(rec, now) && !now.After(AlertAt(rec, r.SearchableAt(rec))) && !ResendsKeepFailing(rec):
		return CauseTooEarly
	case isPlanned:
		return CauseReconciling
	}
	return CauseUnknownOutcome
}

// AwaitsNextAttempt reports whether an attempt failed and the automatic retry is not yet overdue, in which case no
// operator is needed. It excludes two other kinds of retryable record: exhausted records, whose attempt count has been
// reset, and records resolved by a reconciler or an operator, which were last written after the worker's final
// heartbeat.
func AwaitsNextAttempt(rec *store.Record, r Rules, now time.Time) bool {
	hasRun := rec.Retry.Attempt > 0 && !rec.Retry.FirstAttemptAt.IsZero()
	// A worker that releases its claim never sets Attention.At later than HeartbeatAt, so a later Attention.At means
	// that someone else has written the record since.
	released := hasRun && !rec.Attention.At.After(rec.Lease.HeartbeatAt) && !IsLongOutage(rec, now)
	crashed := rec.ReasonCode == store.ReasonCrashed // A crash is recorded long after the last heartbeat.
	return (released || crashed) && now.Sub(rec.Attention.At) <= r.AttentionAfter
}

// IsFailedJob reports whether a repeatable job has stopped retrying. Any other message with the same key runs the job
// again, but the message that failed is blocked until an operator uses allow-retry. If there is no dead-letter queue,
// that message remains in its queue.
func IsFailedJob(rec *store.Record) bool {
	return rec.IsRepeatableJob() && rec.Retry.ExhaustedMessageID != ""
}

// AllEffectsRecorded reports whether the record shows every side effect of the operation: it is completed, or its
// handler is a consumer.Call, whose only step has completed. A delivery then cannot pay, even if the record comes from
// a backup.
func AllEffectsRecorded(rec *store.Record) bool {
	return rec.State == store.StateCompleted || IsSingleStepOperation(rec) && rec.Partial()
}

// LookupCanResolve reports whether a lookup could resolve the record, if somebody ran one.
func LookupCanResolve(rec *store.Record, now time.Time) bool {
	// A lookup needs an interrupted step and a recovery strategy that can query the provider. It also cannot help if a
	// worker has refused to retry because the downstream key expired or the recovery strategy changed.
	if !rec.AwaitsLookup() || ProviderMayNotDedupe(rec) {
		return false
	}
	// If the step relies on the provider to deduplicate by idempotency key, the reconciler just allows a retry with the
	// same key, which is safe only while the provider remembers that key.
	if !WasSentAsIdempotencyKey(rec) {
		return true
	}
	// Once a reconciler has voided the key (made the provider reject it), a retry would use a different key.
	return now.Before(rec.Downstream.KeyExpiresAt) && rec.Downstream.VoidGeneration == 0
}
