package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/store"
)

// These are counted in periods of ListEvery. Together they keep a count younger than staleAfter, even after a crash.
const (
	longestPause = 4 // between two readings of a long list
	leaseSlack   = 2 // by which the lease outlasts the pause
	followEvery  = 2 // between two reads of the bookmark by a process that does not hold the lease
	aloneAfter   = 3 // without a usable bookmark, before a process reads the lists itself
	makeWayFor   = 3 // after a release, so that another process reads the bookmark first
)

const (
	// recordsPerPeriod is how many listed records earn one period of pause.
	recordsPerPeriod = 25_000
	// listRate is the most listed records that are read per second.
	listRate = 5000
	// emptyPagesPerPeriod spreads the calls of a reading, so that they are no burst for a small table.
	emptyPagesPerPeriod = 120
)

// A sharedList is the endless reading of the lists in [Group.Run]. Of all processes with the same bookmark, the holder
// of its lease reads the lists, works on their records and saves the count. The others only read that count.
type sharedList struct {
	*reader

	lease *lease[listCount]
	last  listCount
	every time.Duration

	// These are by this machine's clock.
	began        time.Time // when the present reading began
	renewAt      time.Time // until then the process reads without asking the bookmark
	failingSince time.Time // since when the bookmark fails; zero if it works

	looks   map[*Runner]*looks
	looking sync.WaitGroup
}

// looks is the work on the records that a reading has picked for one runner.
type looks struct {
	after dedupe.Key    // the last unknown outcome that was picked
	done  chan struct{} // closed when the work has ended; nil before the first
}

func (g *Group) newSharedList() *sharedList {
	s := &sharedList{reader: g.newReader(), every: g.first().tuning.ListEvery, looks: map[*Runner]*looks{}}
	s.lease = newLease(g, "list", (longestPause+leaseSlack)*s.every, &s.last, s.adopt)
	for _, r := range g.runners {
		s.looks[r] = &looks{}
	}
	return s
}

func (s *sharedList) run(ctx context.Context) {
	const startShare = 60 // A fleet that starts at once should not race for the lease.
	s.first().repeat(ctx, retry.UpTo(s.every/startShare), func() (time.Duration, error) { return s.step(ctx) })
	s.lease.release(ctx)
	s.looking.Wait()
}

// adopt takes over another process's count. This process's own half-done reading is then out of date.
func (s *sharedList) adopt(count listCount) {
	s.countUnknown()
	s.reading = reading{}
	s.last = count
	s.show(count)
}

// step reads one page, unless another process reads. It returns the pause before the next step.
func (s *sharedList) step(ctx context.Context) (time.Duration, error) {
	if !time.Now().Before(s.renewAt) {
		if wait := s.takeTurn(ctx, 0); wait > 0 {
			return wait, nil
		}
	}
	if s.Page == "" && !s.Unsent {
		s.began = time.Now()
	}
	before := s.Read
	ended, err := s.advance(ctx)
	if !ended && err == nil {
		return s.pace(s.Read - before), nil
	}
	s.look(ctx)
	s.countUnknown()
	if err != nil {
		s.lease.release(ctx) // The fault may be this process's own.
		s.renewAt = time.Time{}
		return s.every, fmt.Errorf("reading the attention list: %w", err)
	}
	period := s.every * time.Duration(min(max(s.Read/recordsPerPeriod, 1), longestPause))
	pause := max(period-time.Since(s.began), period/2)
	s.last = s.finish()
	if ctx.Err() != nil {
		return pause, nil //nolint:nilerr // The release saves the count.
	}
	if s.hangs() {
		s.lease.release(ctx)
		s.renewAt = time.Time{}
		return max(pause, makeWayFor*s.every), nil
	}
	return max(pause, s.takeTurn(ctx, pause)), nil
}

// hangs reports whether a question of this process hangs. Only another process can then ask about its record.
func (g *Group) hangs() bool {
	return slices.ContainsFunc(g.runners, func(r *Runner) bool { return r.Backlog().HungQuestions > 0 })
}

// pace returns the pause after a page of so many records.
func (s *sharedList) pace(records int) time.Duration {
	if records <= 0 {
		return s.every / emptyPagesPerPeriod
	}
	return time.Duration(records) * time.Second / listRate
}

// takeTurn saves the count, and takes or renews the lease for a reading that begins after pause.
// It returns how long to wait if this process should not read.
func (s *sharedList) takeTurn(ctx context.Context, pause time.Duration) (wait time.Duration) {
	s.renewAt = time.Time{}
	left, err := s.lease.take(ctx, pause+leaseSlack*s.every)
	if err != nil && !errors.Is(err, store.ErrConflict) {
		return s.withoutBookmark(ctx, err)
	}
	s.failingSince = time.Time{}
	if left > 0 || err != nil { // The jitter keeps the fleet from racing for a lease that ends.
		return min(left+retry.Jitter(s.every/2), retry.Spread(followEvery*s.every))
	}
	s.renewAt = time.Now().Add(pause + s.every)
	return 0
}

// withoutBookmark lets the holder go on. Any other process reads alone, but only now and then: a throttled table fails
// for all processes, and a reading by each would throttle it more.
func (s *sharedList) withoutBookmark(ctx context.Context, err error) (wait time.Duration) {
	if ctx.Err() != nil {
		return s.every
	}
	s.report(ctx, Event{Kind: KindError, Err: fmt.Errorf("the count of the attention list cannot be shared: %w", err)})
	if s.failingSince.IsZero() {
		s.failingSince = time.Now()
	}
	if !s.lease.holds && time.Since(s.failingSince) < aloneAfter*s.every {
		return retry.Jitter(s.every / 2)
	}
	s.failingSince = time.Time{}
	s.renewAt = time.Now().Add(s.every)
	return 0
}

// look lets each runner work on its records. It waits only briefly, or a slow provider would make the count stale.
func (s *sharedList) look(ctx context.Context) {
	var begun []chan struct{}
	for r, l := range s.looks {
		if l.busy() {
			continue
		}
		unknown, others := r.pick(s.met[r], l.after, unknownLooks)
		if len(unknown) > 0 {
			l.after = unknown[len(unknown)-1]
		}
		done := make(chan struct{})
		l.done = done
		begun = append(begun, done)
		s.looking.Go(func() {
			defer close(done)
			r.lookAt(ctx, slices.Concat(unknown, others))
		})
	}
	const patienceShare = 6
	patience, cancel := context.WithTimeout(ctx, s.every/patienceShare)
	defer cancel()
	for _, done := range begun {
		select {
		case <-done:
		case <-patience.Done():
		}
	}
}

func (l *looks) busy() bool {
	select {
	case <-l.done:
		return false
	default:
		return l.done != nil
	}
}
