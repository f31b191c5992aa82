package rules

import (
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file decides whether an operation needs an operator, and when it will run again. dedupe.StatusOf, the CLI, the
// console and the log all report that decision. It uses only the record, because most of them don't know the workers'
// settings. No transition rule depends on it.

const (
	// MaxLookupInterval is how late a lookup may be, even if the reconciler runs as a scheduled job. It is shorter than
	// the 20 minutes after which a late lookup pages, so that whoever is paged is never told that nobody is needed.
	MaxLookupInterval = 15 * time.Minute
	// maxRedeliveryMargin is the longest that retrypolicy.DelayUntilLookup keeps a message away after its lookup.
	maxRedeliveryMargin = 2 * time.Minute
)

// A Wait says what an operation is waiting for. IsPlanned and NeedsOperator are never both true.
type Wait struct {
	Cause WaitCause
	// IsPlanned is true if lookups are settling an unknown outcome on schedule, or the retry after one is not overdue.
	IsPlanned     bool
	NeedsOperator bool
	// NextAttemptAt is in the future, or zero if the record does not show it. For an unknown outcome, it is the
	// earliest resend. Afterward, it is the time by which the message should have returned.
	NextAttemptAt time.Time
}

// IsUrgent reports whether an operator may be needed and can act now, rather than once a search can be trusted.
func (w Wait) IsUrgent() bool { return !w.IsPlanned && w.Cause.NeedsAttention() }

// WaitOf returns what rec is waiting for.
func (r Rules) WaitOf(rec *store.Record, now time.Time) Wait {
	w := Wait{Cause: r.waitCauseOf(rec, now)}
	switch {
	case r.isLookupOnSchedule(rec, now):
		w.IsPlanned, w.NextAttemptAt = true, r.expectedResendAt(rec)
	// The message returns at a time that was chosen before the decision, which is usually that of the next lookup.
	case awaitsOperatorsRetry(rec) && w.Cause != CauseExhausted:
		w.NeedsOperator = w.Cause.NeedsAttention() && now.Sub(rec.DecidedAt) > MaxLookupInterval
		return w
	case awaitsAllowedRetry(rec) && w.Cause != CauseExhausted:
		w.IsPlanned = IsRetryingAfterLookup(rec) && now.Before(RetryStuckAt(rec))
		w.NextAttemptAt = messageExpectedBy(rec)
	}
	w.NeedsOperator = !w.IsPlanned && (w.Cause.NeedsAttention() || rec.State == store.StateUnknown)
	if !w.NextAttemptAt.After(now) {
		w.NextAttemptAt = time.Time{}
	}
	return w
}

// isLookupOnSchedule reports whether rec's outcome is unknown, and its lookups can be expected to settle it.
func (r Rules) isLookupOnSchedule(rec *store.Record, now time.Time) bool {
	isUnknown := rec.State == store.StateUnknown || hasStartedStep(rec) && now.After(rec.Lease.LockedUntil)
	if !isUnknown || !LookupCanResolve(rec, now) || HasBlindLookup(rec) || LookupsKeepFailing(rec) ||
		ResendsKeepFailing(rec) {
		return false
	}
	dueAt := rec.Reconcile.Until // This is the end of a hold, or of a lookup and the backoff after it.
	if searchableAt := r.SearchableAt(rec); !searchableAt.IsZero() {
		dueAt = optionaltime.Latest(dueAt, AlertAt(rec, searchableAt))
	}
	if rec.Recovery.ReconcileGroup == "" { // Without a group, no reconciler is on its way.
		return !now.After(dueAt)
	}
	return !now.After(dueAt.Add(MaxLookupInterval))
}

// LookupsKeepFailing reports whether several lookups in a row have failed to settle or hold rec.
func LookupsKeepFailing(rec *store.Record) bool {
	const several = 3
	return rec.Reconcile.Attempts >= several
}

// ResendsKeepFailing is [KeepsEndingUnknown] for a caller that doesn't know MaxSearchLag. If the record doesn't show it
// either, only the attempts count, which errs toward calling an operator.
func ResendsKeepFailing(rec *store.Record) bool {
	return KeepsEndingUnknown(rec, rec.Reconcile.MaxSearchLag)
}

// expectedResendAt returns the earliest resend of an unknown outcome, or the zero time if rec doesn't show it.
func (r Rules) expectedResendAt(rec *store.Record) time.Time {
	searchableAt := r.SearchableAt(rec)
	switch {
	case IsDeclineUnconfirmed(rec): // It is never resent.
		return time.Time{}
	case AwaitsSearchLag(rec):
		return rec.Reconcile.Until
	case IsHeld(rec), searchableAt.IsZero(), rec.Reconcile.MaxSearchLag == 0: // Such a hold has no known end.
		return time.Time{}
	}
	return ResendAt(rec, searchableAt, rec.Reconcile.MaxSearchLag)
}

// awaitsOperatorsRetry reports whether an operator has let rec continue, and no attempt has run since.
func awaitsOperatorsRetry(rec *store.Record) bool {
	return rec.State == store.StateRetryable && rec.Retry.FirstAttemptAt.IsZero() &&
		!rec.DecidedAt.IsZero() && !rec.DecidedAt.Before(rec.Lease.ClaimedAt)
}

// awaitsAllowedRetry reports whether rec's unknown outcome has been settled, and no attempt has run since.
func awaitsAllowedRetry(rec *store.Record) bool {
	return rec.State == store.StateRetryable && rec.Retry.FirstAttemptAt.IsZero() &&
		rec.Attention.Reasons&store.AttentionUnknown != 0 && rec.Recovery.MaxLatency > 0
}

// messageExpectedBy returns when the message of a settled outcome should have returned, or the zero time if rec doesn't
// show that. A worker delays the message until the next lookup or, if it has few receives left, until the resend.
func messageExpectedBy(rec *store.Record) time.Time {
	at := rec.Attention.At
	for _, e := range rec.History {
		if e.At.After(rec.Lease.ClaimedAt) {
			at = optionaltime.Latest(at, e.Until)
		}
	}
	if at.IsZero() || rec.Role != store.RolePerform {
		return time.Time{}
	}
	return at.Add(maxRedeliveryMargin)
}
