package rules

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file contains the rules for an operation whose provider is unavailable. A single response cannot distinguish an
// outage from a request that will always fail, so the record keeps an outage clock, UnavailableSince. At first,
// failures don't count toward MaxAttempts. If they continue, the record is flagged as needing attention, and eventually
// they start to count again.
//
// The clock starts at the first Unavailable error. Other errors don't reset it, because they could then keep the
// operation from ever being flagged. The clock is cleared when:
//   - the operation makes progress, that is, a step or the whole operation finishes;
//   - the record needs attention for another reason, because it ran out of attempts or its outcome is unknown;
//   - an operator resolves or overrides the record;
//   - the message is redelivered after a full day without attempts.
//
// AttentionUnavailable is set only while the clock runs.

const (
	// OutageAttentionAfter is how long an outage may last before the operation needs attention.
	OutageAttentionAfter = 4 * time.Hour
	// OutageGracePeriod is how long an outage may last before failures start to count toward MaxAttempts.
	OutageGracePeriod = 24 * time.Hour
)

// IsLongOutage reports whether the provider has been unavailable long enough for the operation to need attention. It
// does not rely on the AttentionUnavailable flag, because the record may not have been written since the threshold was
// reached.
func IsLongOutage(rec *store.Record, now time.Time) bool {
	return !rec.Retry.UnavailableSince.IsZero() && !now.Before(rec.Retry.UnavailableSince.Add(OutageAttentionAfter))
}

// startOutageClock records the start of an outage unless one is already in progress. It reports whether the outage is
// still in its grace period, during which failures don't count toward MaxAttempts.
func (m *stateMachine) startOutageClock(next *store.Record) (inGracePeriod bool) {
	if next.Retry.UnavailableSince.IsZero() {
		next.Retry.UnavailableSince = m.now
	}
	return inOutageGracePeriod(next, m.now)
}

func inOutageGracePeriod(rec *store.Record, now time.Time) bool {
	return rec.Retry.UnavailableSince.IsZero() || now.Before(rec.Retry.UnavailableSince.Add(OutageGracePeriod))
}

// scheduleOutageAttention sets the time at which a retryable record will need attention because of an outage. Once that
// time has passed, it also sets AttentionUnavailable.
//
// The time is stored in advance so that the attention index lists the record even if there are no further attempts.
// Later failures don't change it, so it shows how long the operation has been waiting for an operator.
func (m *stateMachine) scheduleOutageAttention(next *store.Record) {
	due := next.Retry.UnavailableSince.Add(OutageAttentionAfter)
	switch {
	case next.Retry.UnavailableSince.IsZero():
	case IsLongOutage(next, m.now):
		next.Attention.Reasons |= store.AttentionUnavailable
		next.Attention.At = due
	// Schedule the alert only if the record is not flagged yet. A future Attention.At would hide an existing flag.
	case next.Attention.Reasons == 0:
		next.Attention.At = due
	}
}

// clearOutage clears the record's outage state. The record no longer needs attention unless it is also flagged for
// another reason.
func clearOutage(next *store.Record) {
	if next.Retry.UnavailableSince.IsZero() {
		return
	}
	next.Retry.UnavailableSince = time.Time{}
	next.Attention.Reasons &^= store.AttentionUnavailable
	if next.Attention.Reasons == 0 {
		next.Attention.At = time.Time{}
	}
}

// clearStaleOutage clears the outage state if the operation has not been attempted for a day. No retry delay is that
// long, so the message was probably dead-lettered by the broker and then redriven. The next failure is treated as a new
// outage.
func (m *stateMachine) clearStaleOutage(next *store.Record) {
	if m.now.After(next.Lease.HeartbeatAt.Add(OutageGracePeriod)) {
		clearOutage(next)
	}
}
