package reconcile

import (
	"maps"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/store"
)

// A Backlog counts the operation's records in the last reading of the attention list and the last scan. It is meant for
// metrics. All runners of a table count the same records. Ask [Backlog.Fresh] before you trust a zero.
type Backlog struct {
	// Listed counts the records on the attention list. People counts all of them but ExhaustedJobs, and the unknown
	// outcomes that a reconciler is known to ask about. So People includes a record that the runner has not got to in
	// five minutes, and one that has waited an hour for the finder of another source.
	Listed, People int
	// ExhaustedJobs counts the exhausted records of a consumer.Job under [dedupe.AtLeastOnce]. They need a ticket and
	// not a page, so ListedSince leaves them out. Once ten records wait for an operator, they all count as People.
	ExhaustedJobs int
	Unknown       int       // the listed records with an unknown outcome
	ListedSince   time.Time // since when the oldest listed record needs attention; zero if there is none
	// ListedAt is when the list was last read to its end, in any process that shares the reading; zero: not yet.
	// It is on this machine's clock.
	ListedAt time.Time
	// Unsent counts the records that have been listed for a minute because their outgoing messages are unsent.
	// A producer's record is listed at once, and a worker's when a reconciler fails to send its messages.
	// UnsentSince is when the oldest was listed, or zero.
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

// A tally counts one operation's listed records. Its fields are those of [Backlog].
type tally struct {
	Listed      int       `json:"listed,omitzero"`
	People      int       `json:"people,omitzero"`
	Unknown     int       `json:"unknown,omitzero"`
	Since       time.Time `json:"since,omitzero"`
	Unsent      int       `json:"unsent,omitzero"`
	UnsentSince time.Time `json:"unsent_since,omitzero"`
	Jobs        int       `json:"jobs,omitzero"`       // ExhaustedJobs
	JobsSince   time.Time `json:"jobs_since,omitzero"` // Since leaves them out
}

func (t tally) plus(u tally) tally {
	return tally{
		Listed: t.Listed + u.Listed, People: t.People + u.People, Unknown: t.Unknown + u.Unknown,
		Since: retry.Earliest(t.Since, u.Since), Unsent: t.Unsent + u.Unsent,
		UnsentSince: retry.Earliest(t.UnsentSince, u.UnsentSince),
		Jobs:        t.Jobs + u.Jobs, JobsSince: retry.Earliest(t.JobsSince, u.JobsSince),
	}
}

// manyJobs is how many waiting records of one operation are urgent, even if each is only an exhausted job.
const manyJobs = 10

func (t tally) hasMany() bool { return t.Jobs+t.People >= manyJobs }

// escalated counts the exhausted jobs like any other record, if many records wait.
func (t tally) escalated() tally {
	if t.hasMany() {
		t.People += t.Jobs
		t.Since = retry.Earliest(t.Since, t.JobsSince)
		t.Jobs = 0
	}
	return t
}

// A listCount is the result of a whole reading of the lists. A bookmark stores it for other processes.
type listCount struct {
	Count map[string]tally `json:"count"` // by operation
	Ended time.Time        `json:"ended"` // on the ledger's clock; zero if there has been no reading
}

// show puts a count into each runner's backlog.
func (g *Group) show(last listCount) {
	if last.Ended.IsZero() {
		return
	}
	at := localTime(g.first().ledger, last.Ended)
	for _, r := range g.runners {
		t := last.Count[r.operation].escalated()
		r.backlog.change(func(b *Backlog) {
			b.Listed = t.Listed
			b.People = t.People
			b.ExhaustedJobs = t.Jobs
			b.Unknown = t.Unknown
			b.ListedSince = t.Since
			b.ListedAt = at
			b.Unsent = t.Unsent
			b.UnsentSince = t.UnsentSince
		})
	}
	others := map[string]Backlog{}
	for operation, t := range last.Count {
		if g.runnerOf(dedupe.Key{Operation: operation}) == nil {
			others[operation] = Backlog{Unsent: t.Unsent, UnsentSince: t.UnsentSince, ListedAt: at}
		}
	}
	g.others.Store(&others)
}

// OtherUnsent returns the table's other operations that have unsent messages, such as those of producers.
// Their backlogs have only Unsent, UnsentSince and ListedAt.
func (g *Group) OtherUnsent() map[string]Backlog {
	if others := g.others.Load(); others != nil {
		return maps.Clone(*others)
	}
	return nil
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
	sum.Since = retry.Earliest(sum.Since, rec.Lease.LockedUntil)
	p.Count[rec.Key.Operation] = sum
}

// publish shows the last whole pass in each runner's backlog.
func (l *scanner) publish() {
	for _, r := range l.runners {
		last := l.LastCount[r.operation]
		r.backlog.change(func(b *Backlog) {
			b.Abandoned = last.Records
			b.InProgressSince = last.Since
			b.ScannedAt = l.LastEnded
		})
	}
}
