package outbox

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A Backlog counts one operation's records with unsent messages, as the relay's last pass found them at its start.
type Backlog struct {
	Unsent      int
	UnsentSince time.Time // since when the oldest has waited; zero if there is none
	ListedAt    time.Time // when the relay last read all of its list; zero: not yet
}

// Backlogs returns the backlog of each of the relay's operations. It is meant for metrics, and calls no store.
func (r *Relay) Backlogs() map[string]Backlog {
	var last map[string]Backlog
	if counted := r.waiting.Load(); counted != nil {
		last = *counted
	}
	all := map[string]Backlog{}
	for _, operation := range r.operations {
		all[operation] = last[operation]
	}
	return all
}

// count keeps the result of a complete listing.
func (r *Relay) count(waitingSince map[dedupe.Key]time.Time) {
	all := map[string]Backlog{}
	for _, operation := range r.operations {
		all[operation] = Backlog{ListedAt: r.ledger.Now()}
	}
	for key, since := range waitingSince {
		b := all[key.Operation]
		b.Unsent++
		if b.UnsentSince.IsZero() || since.Before(b.UnsentSince) {
			b.UnsentSince = since
		}
		all[key.Operation] = b
	}
	r.waiting.Store(&all)
}
