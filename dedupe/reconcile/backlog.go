package reconcile

import (
	"sync"
	"time"

	"github.com/claimonce/claimonce/store"
)

// A Backlog counts the operation's records in the last reading of the attention list and the last scan. It is meant for
// metrics and may be stale. All runners of a table count the same records.
type Backlog struct {
	// Listed counts the records on the attention list. People counts those that this runner leaves to people.
	// A record that waits for the finder of another source counts among them after an hour.
	Listed, People int
	// Unknown counts the listed records with an unknown outcome, once the runner has loaded them.
	Unknown     int
	ListedSince time.Time // since when the oldest of them needs attention; zero if there is none
	ListedAt    time.Time // when the list was last read to its end; zero: not yet
	// Unsent counts the listed records whose outgoing messages are unsent. UnsentSince is when the oldest was listed.
	Unsent      int
	UnsentSince time.Time
	// Abandoned counts the records in progress whose lease was over. InProgressSince is when the oldest of those leases
	// ended, or zero.
	Abandoned       int
	InProgressSince time.Time
	ScannedAt       time.Time // when the last scan ended, in any process that shares it; zero: not yet
	// HungQuestions counts this runner's questions that have ignored their timeout, and have still not returned.
	HungQuestions int64
	HungSince     time.Time // since when the oldest of them hangs; zero if there is none
}

// staleAfter is more than a healthy process needs for a new count, even if the process that counted has crashed.
const staleAfter = 10 * time.Minute

// Fresh reports whether the list was counted in the last ten minutes. Otherwise a zero means nothing.
func (b Backlog) Fresh() bool { return !b.ListedAt.IsZero() && time.Since(b.ListedAt) < staleAfter }

// backlog is what Backlog reads.
type backlog struct {
	mu  sync.Mutex
	now Backlog
}

func (b *backlog) change(f func(*Backlog)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f(&b.now)
}

// Backlog returns the latest backlog.
func (r *Runner) Backlog() Backlog {
	r.backlog.mu.Lock()
	defer r.backlog.mu.Unlock()
	now := r.backlog.now
	now.HungQuestions, now.HungSince = r.hung.count()
	return now
}

// tally counts over the pages of one reading, which may be far apart.
type tally struct {
	found, people, unknown int
	oldest                 time.Time
}

func (t *tally) add(since time.Time, people, unknown bool) {
	t.found++
	if people {
		t.people++
	}
	if unknown {
		t.unknown++
	}
	if t.oldest.IsZero() || since.Before(t.oldest) {
		t.oldest = since
	}
}

func (r *Runner) listRead(t *tally) {
	r.backlog.change(func(b *Backlog) {
		b.Listed, b.People, b.Unknown = t.found, t.people, t.unknown
		b.ListedSince, b.ListedAt = t.oldest, r.ledger.Now()
	})
	*t = tally{}
}

// abandoned counts one operation's records whose lease is over.
type abandoned struct {
	Records int       `json:"records"`
	Since   time.Time `json:"since"` // when the oldest lease ended
}

func (p *position) count(rec store.Record) {
	if rec.State != store.StateInProgress {
		return
	}
	if p.Count == nil {
		p.Count = map[string]abandoned{}
	}
	sum := p.Count[rec.Key.Operation]
	sum.Records++
	if sum.Since.IsZero() || rec.LockedUntil.Before(sum.Since) {
		sum.Since = rec.LockedUntil
	}
	p.Count[rec.Key.Operation] = sum
}

// publish shows the last whole pass in each runner's backlog.
func (l *scanner) publish() {
	for _, r := range l.runners {
		last := l.LastCount[r.operation]
		r.backlog.change(func(b *Backlog) {
			b.Abandoned, b.InProgressSince, b.ScannedAt = last.Records, last.Since, l.LastEnded
		})
	}
}
