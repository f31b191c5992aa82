package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file keeps a finished record for as long as its duplicates arrive. A nightly sweep gives each copy a new date,
// so the age check accepts all of them, and the first one after the record's expiry would pay again.
//
// The promise: a duplicate that is dated at least a day after the first claim keeps the record for the window after
// that date. An earlier duplicate is the ordinary kind, such as a redelivery, and costs no write. A copy that is
// rejected for its different body counts too, because it would run in the same way once the record expired.
//
// A program may rely on the expiry to run something again, for example once a week. The promise therefore does not
// cover a repeatable job, or a window that is shorter than the default.

// extensionStep is how much later than the first claim a duplicate must be dated. Each extension adds as much again, so
// that further duplicates cost at most one write a day.
const extensionStep = 24 * time.Hour

// ExtendRetention keeps a finished record for the window after a duplicate's date. It follows the [Claim] that answered
// the duplicate, and is a separate event so that a conflict cannot turn that answer into a run.
type ExtendRetention struct {
	DatedAt time.Time // see [Claim]
	// Finished is the record that answered the duplicate. It is written again if the store has since deleted it.
	Finished *store.Record
}

// Name implements [Event].
func (ExtendRetention) Name() string { return "extend_retention" }

func (ExtendRetention) isEvent() {}

// NeedsExtension reports whether the duplicate c must extend the retention of rec, which has answered it.
func (r Rules) NeedsExtension(rec *store.Record, c *Claim, now time.Time) bool {
	return !c.isRepeatableJob() && r.expiresTooSoonFor(rec, c.DatedAt, now)
}

func (r Rules) expiresTooSoonFor(rec *store.Record, datedAt, now time.Time) bool {
	if !rec.Terminal() || r.Window < DefaultWindow || datedAt.Before(rec.CreatedAt.Add(extensionStep)) {
		return false
	}
	if rec.ExpiresAt.IsZero() { // The record will get its expiry later, if ever, from its stored window.
		return max(r.Window, r.windowIfPostdated(datedAt, now))-r.MaxClockSkew > rec.Window
	}
	return r.windowEndAfter(datedAt, now).After(rec.ExpiresAt)
}

func (r Rules) windowEndAfter(datedAt, now time.Time) time.Time {
	return now.Add(timeAhead(datedAt, now)).Add(r.Window)
}

func (m *stateMachine) extendRetention(e ExtendRetention) Decision {
	rec := m.rec
	if rec.State == store.StateAbsent {
		rec = e.Finished
	}
	if !m.expiresTooSoonFor(rec, e.DatedAt, m.now) {
		return m.noChange(outcome.Repeated)
	}
	next := cloneRecord(rec)
	// An operator's decision and the outbox compute a new expiry from the stored window.
	next.Window = max(rec.Window, m.Window.Truncate(time.Millisecond), m.windowIfPostdated(e.DatedAt, m.now))
	if !rec.ExpiresAt.IsZero() {
		next.ExpiresAt = m.windowEndAfter(e.DatedAt, m.now).Add(extensionStep).Truncate(time.Second)
	}
	return m.decideWrite(next, outcome.Applied)
}
