package rules

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file contains the rules that depend on the times of the message that makes a claim.

// MaxYear is the last year that RFC 3339 can express. Milliseconds that are read as seconds give a later one, whereas a
// fast clock does not.
const MaxYear = 9999

// maxPostdating limits how far a date in the future can lengthen a record's life, so that the sum cannot overflow.
const maxPostdating = 100 * 365 * 24 * time.Hour

func timeAhead(datedAt, now time.Time) time.Duration { return min(datedAt.Sub(now), maxPostdating) }

// windowIfPostdated returns zero unless datedAt is in the future. Such a request looks recent until the window has
// passed after that date, so its record must be kept for just as long, or a duplicate would run again.
func (r Rules) windowIfPostdated(datedAt, now time.Time) time.Duration {
	if !datedAt.After(now.Add(r.MaxClockSkew)) { // MaxOperationAge already allows for that much.
		return 0
	}
	return r.Window.Truncate(time.Millisecond) + timeAhead(datedAt, now).Truncate(time.Millisecond)
}

// retentionAfterClaim returns the window to store in rec.
func (m *stateMachine) retentionAfterClaim(rec *store.Record, e Claim) time.Duration {
	return max(m.Retention(rec), m.windowIfPostdated(e.DatedAt, m.now))
}

// staysExhausted reports whether the claim must not get a fresh set of attempts for an exhausted record.
//
// When attempts run out, the counter is reset so that the message can run after a redrive, which gives it a new ID. The
// same ID means that dead-lettering did not finish. Without a dead-letter queue, older copies of the message remain in
// the queue too, and would take turns running the handler until they expired.
func (m *stateMachine) staysExhausted(e Claim) bool {
	exhaustedBy := m.rec.Retry.ExhaustedMessageID
	isOlderCopy := !e.StuckSince.IsZero() && !e.StuckSince.After(m.rec.Lease.ClaimedAt)
	return exhaustedBy != "" && (e.MessageID == exhaustedBy || isOlderCopy)
}
