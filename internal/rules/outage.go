package rules

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file has the rules for an operation whose provider is unavailable. One response cannot tell an outage from a
// request that will always fail. Only time can, so the record has a clock for that: UnavailableSince. At first,
// failures don't count toward MaxAttempts. If they go on, the record needs attention, and later they count again.
//
// The clock starts at the first Unavailable. Other errors do not stop it, or they could hide the operation. It stops
//   - when the operation gets further: a step ends, or the operation does;
//   - when it joins that list for another reason, because its attempts are used up or its outcome is unknown;
//   - when an operator decides;
//   - when its message returns after a whole day.
//
// AttentionUnavailable is set only while the clock runs.

const (
	// OutageAttentionAfter is how long an outage may last before the operation needs attention.
	OutageAttentionAfter = 4 * time.Hour
	// OutageGracePeriod is how long an outage costs no attempt.
	OutageGracePeriod = 24 * time.Hour
)

// IsLongOutage reports whether the provider has been unavailable for so long that the operation needs attention.
// It does not check AttentionUnavailable, because nothing may have written the record since that time.
func IsLongOutage(rec *store.Record, now time.Time) bool {
	return !rec.Retry.UnavailableSince.IsZero() && !now.Before(rec.Retry.UnavailableSince.Add(OutageAttentionAfter))
}

// startOutageClock starts the clock unless it runs. It reports whether this failure still costs no attempt.
func (m *stateMachine) startOutageClock(next *store.Record) (free bool) {
	if next.Retry.UnavailableSince.IsZero() {
		next.Retry.UnavailableSince = m.now
	}
	return inOutageGracePeriod(next, m.now)
}

func inOutageGracePeriod(rec *store.Record, now time.Time) bool {
	return rec.Retry.UnavailableSince.IsZero() || now.Before(rec.Retry.UnavailableSince.Add(OutageGracePeriod))
}

// scheduleOutageAttention sets the date at which a retryable record in an outage needs attention, and stores that
// reason once that date has come.
//
// The date is stored in advance, so that the list shows the record even if no further attempt comes.
// Later failures do not move it, so the list shows how long the operation has waited for an operator.
func (m *stateMachine) scheduleOutageAttention(next *store.Record) {
	due := next.Retry.UnavailableSince.Add(OutageAttentionAfter)
	switch {
	case next.Retry.UnavailableSince.IsZero():
	case IsLongOutage(next, m.now):
		next.Attention.Reasons |= store.AttentionUnavailable
		next.Attention.At = due
	// Only a record that needs no attention yet gets the future date, which would hide one that does.
	case next.Attention.Reasons == 0:
		next.Attention.At = due
	}
}

// clearOutage stops the clock. The record stops needing attention, unless it has another reason too.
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

// clearStaleOutage stops the clock if nothing has tried the operation for a day. No delay lasts that long, so the
// message was probably redriven after the broker had dead-lettered it. The next failure belongs to another outage.
func (m *stateMachine) clearStaleOutage(next *store.Record) {
	if m.now.After(next.Lease.HeartbeatAt.Add(OutageGracePeriod)) {
		clearOutage(next)
	}
}
