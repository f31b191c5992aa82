package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

const (
	// listPage is how many keys of a list are asked for at a time.
	listPage = 1000
	// unknownLooks is how many unknown outcomes a runner with finders loads after one reading.
	unknownLooks = 1000
	// otherLooks is that number for the records that need no question. They are counted without being loaded.
	otherLooks = 100
	// maxTries is how often a failing page, segment or bookmark is tried before it is given up.
	maxTries = 3
	// foreignPatience is how long a record may wait for another source before it counts as left to people.
	// That source may have been renamed or shut down.
	foreignPatience = time.Hour
	// lookPatience is how long an unknown outcome may wait for its first look before it counts as left to people.
	lookPatience = 5 * time.Minute
	// sendPatience is how long a producer may take to send its own messages before they count as unsent.
	sendPatience = time.Minute
)

// found is called for each record that may need work. An error ends the search.
type found func(key dedupe.Key) error

// A reader reads the attention list and then the list of unsent messages, once for all runners of a group.
//
// The lists hold the records of all operations in no useful order. So a reading always goes to the end: with a limit,
// the records of one operation could hide those of another.
type reader struct {
	*Group
	reading

	// met has the attention list's records from the pages that were read since the last countUnknown.
	met map[*Runner]*candidates
}

// A reading says how far a reader has come. A sweep stores it for the next one.
type reading struct {
	Unsent bool             `json:"unsent"` // the attention list is read to its end
	Page   string           `json:"page"`   // to be read next
	Failed int              `json:"failed"` // tries of that page in a row
	Read   int              `json:"read"`   // records so far, of all operations
	Count  map[string]tally `json:"count"`  // by operation
}

// candidates are the listed records of one runner that it may have to load.
type candidates struct {
	unknown []listEntry // all of them, because countUnknown must say whom each waits for
	others  []listEntry // those that the runner has not seen yet; only the newest are kept
}

// A listEntry is what a list promises of a record. It is far smaller than a record.
type listEntry struct {
	key dedupe.Key
	at  time.Time
}

func (e listEntry) record() store.Record {
	return store.Record{Key: e.key, Attention: store.Attention{At: e.at}}
}

func (g *Group) newReader() *reader {
	l := &reader{Group: g, met: map[*Runner]*candidates{}}
	for _, r := range g.runners {
		l.met[r] = &candidates{}
	}
	return l
}

// readAll reads the rest of both lists.
func (l *reader) readAll(ctx context.Context) error {
	for {
		if ended, err := l.advance(ctx); ended || err != nil {
			return err
		}
	}
}

// advance reads one page, and reports whether the reading has ended. After an error, the next call retries the page.
func (l *reader) advance(ctx context.Context) (ended bool, _ error) {
	if l.Failed >= maxTries { // The page itself may be at fault.
		l.reading = reading{}
	}
	var page store.Listing
	err := recovering(func() (err error) {
		q := store.Query{Attention: !l.Unsent, Relay: l.Unsent, Page: l.Page, Limit: listPage}
		page, err = l.first().ledger.List(ctx, q)
		return err
	})
	if err != nil {
		if ctx.Err() == nil {
			l.Failed++
		}
		return false, err
	}
	for _, rec := range page.Records {
		l.note(ctx, rec)
	}
	l.Read += max(page.Read, len(page.Records))
	l.Page = page.Next
	l.Failed = 0
	if l.Page != "" {
		return false, nil
	}
	ended = l.Unsent
	l.Unsent = true
	return ended, nil
}

// note counts one record of a page.
func (l *reader) note(ctx context.Context, rec store.Record) {
	r, entry := l.runnerOf(rec.Key), listEntry{rec.Key, rec.Attention.At}
	switch {
	case l.Unsent: // A producer exports no metrics, so its operations are counted too.
		if l.first().ledger.Now().Sub(rec.Attention.At) >= sendPatience {
			l.add(rec.Key.Operation, tally{Unsent: 1, UnsentSince: rec.Attention.At})
		}
	case r == nil:
	case rec.State == store.StateUnknown:
		l.met[r].unknown = append(l.met[r].unknown, entry)
	case !l.Count[r.operation].hasMany() && r.isExhaustedJob(ctx, rec.Key):
		l.add(r.operation, tally{Listed: 1, Jobs: 1, JobsSince: rec.Attention.At})
		l.noteOther(r, entry)
	default:
		l.add(r.operation, tally{Listed: 1, People: 1, Since: rec.Attention.At})
		l.noteOther(r, entry)
	}
}

// noteOther keeps a record whose outcome is not unknown, if the runner has yet to look at it.
func (l *reader) noteOther(r *Runner, entry listEntry) {
	if !r.needsLook(entry) {
		return
	}
	met := l.met[r]
	met.others = append(met.others, entry)
	if len(met.others) >= listPage+otherLooks {
		met.others = newest(met.others, otherLooks)
	}
}

// isExhaustedJob loads a listed record, because the list has only its key. A record that cannot be read is no job, so
// it pages. The result is not cached: another kind of handler can claim the record without changing its list entry.
func (r *Runner) isExhaustedJob(ctx context.Context, key dedupe.Key) bool {
	if !r.atLeastOnce {
		return false
	}
	var rec store.Record
	err := recovering(func() (err error) {
		rec, err = r.ledger.Load(ctx, key)
		return err
	})
	return err == nil && rules.IsExhaustedJob(&rec, r.ledger.Now())
}

func (l *reader) add(operation string, t tally) {
	if l.Count == nil {
		l.Count = map[string]tally{}
	}
	l.Count[operation] = l.Count[operation].plus(t)
}

// countUnknown counts the unknown outcomes that were met. Call it after the runners have had time to look at them.
func (l *reader) countUnknown() {
	for r, met := range l.met {
		for _, e := range met.unknown {
			one := tally{Listed: 1, Unknown: 1, Since: e.at}
			if !r.mayGetItsAnswer(e.record()) {
				one.People = 1
			}
			l.add(r.operation, one)
		}
		*met = candidates{}
	}
}

// finish ends a whole reading, and shows its result in each runner's backlog.
func (l *reader) finish() listCount {
	last := listCount{Count: l.Count, Ended: l.first().ledger.Now()}
	l.reading = reading{}
	l.show(last)
	return last
}

// mayGetItsAnswer reports whether an unknown outcome is known to be in the hands of a reconciler.
// In doubt a record counts for people. So a backlog that the runner cannot get through hides none of their records.
func (r *Runner) mayGetItsAnswer(rec store.Record) bool {
	waited := r.ledger.Now().Sub(rec.Attention.At)
	switch {
	case r.learnt.has(foreign(rec)):
		return waited < foreignPatience
	case !r.asks() || r.learnt.has(listed(rec)):
		return false
	}
	return r.learnt.has(awaited(rec)) || waited < lookPatience
}

// needsLook is false if a listed record is left to others, or if the runner has planned when to look at it.
func (r *Runner) needsLook(e listEntry) bool {
	rec := e.record()
	return !r.learnt.has(listed(rec)) && !r.agenda.later(rec, time.Now())
}

// pick chooses the records to load: first up to limit unknown outcomes, then the newest of the others.
// The unknown outcomes take turns in the order of their keys, beginning behind the key after.
func (r *Runner) pick(met *candidates, after dedupe.Key, limit int) (unknown, others []dedupe.Key) {
	for _, e := range met.unknown {
		if r.needsLook(e) {
			unknown = append(unknown, e.key)
		}
	}
	slices.SortFunc(unknown, compareKeys)
	first, known := slices.BinarySearchFunc(unknown, after, compareKeys)
	if known {
		first++
	}
	unknown = slices.Concat(unknown[first:], unknown[:first])
	if !r.asks() { // It only wants to know whether another source will ask.
		limit = otherLooks
	}
	for _, e := range newest(met.others, otherLooks) {
		others = append(others, e.key)
	}
	return unknown[:min(limit, len(unknown))], others
}

func compareKeys(a, b dedupe.Key) int {
	return cmp.Or(strings.Compare(a.Tenant, b.Tenant), strings.Compare(a.ID, b.ID))
}

func newest(all []listEntry, n int) []listEntry {
	slices.SortFunc(all, func(a, b listEntry) int { return b.at.Compare(a.at) })
	return all[:min(n, len(all))]
}

// lookAt works on the records, and waits for that work. It stops like [Runner.Run] when ctx ends.
func (r *Runner) lookAt(ctx context.Context, keys []dedupe.Key) {
	begun, end := retry.Outlive(ctx, r.tuning.AskDrain)
	defer end()
	var all sync.WaitGroup
	defer all.Wait()
	for _, key := range keys {
		if r.work(ctx, begun, &all, key) != nil {
			return
		}
	}
}

// repeat calls search until ctx ends, with the pauses that search returns. It reports errors and carries on.
func (r *Runner) repeat(ctx context.Context, first time.Duration, search func() (time.Duration, error)) {
	t := time.NewTimer(first)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		var err error
		pause := r.tuning.AskBackoff // if the store ends the goroutine
		if fault := guard.Call(func() { pause, err = search() }); fault != nil {
			err = fmt.Errorf("the store %w", fault)
		}
		if err != nil && ctx.Err() == nil {
			r.report(ctx, Event{Kind: KindError, Key: dedupe.Key{Operation: r.operation}, Err: err})
		}
		t.Reset(pause)
	}
}

// keySet holds keys, each once.
type keySet struct {
	mu   sync.Mutex
	keys map[dedupe.Key]struct{}
}

func (s *keySet) add(key dedupe.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keys == nil {
		s.keys = map[dedupe.Key]struct{}{}
	}
	s.keys[key] = struct{}{}
}

func (s *keySet) remove(key dedupe.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.keys, key)
}

func (s *keySet) has(key dedupe.Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, in := s.keys[key]
	return in
}
