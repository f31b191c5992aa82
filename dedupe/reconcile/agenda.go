package reconcile

import (
	"container/heap"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// maxAgenda limits the agenda. The list or the scan finds dropped records again.
const maxAgenda = 10_000

// agenda holds the records that a runner works on or will look at later. It only saves reads and time; no guarantee
// depends on it. It uses this machine's clock, as timers do.
type agenda struct {
	mu      sync.Mutex
	entries map[dedupe.Key]*entry
	waiting byTime
	wake    chan struct{} // signals that a new entry is due first
}

type entry struct {
	key   dedupe.Key
	then  nextLook
	place int // the index in waiting, or running
}

// running is the place of an entry that is being worked on.
const running = -1

// A nextLook says when to look at a record again. Its zero value forgets the record, until something finds it again.
type nextLook struct {
	at     time.Time
	unsent int // how often in a row its messages could not be sent
	unread int // how often in a row it could not be loaded
	// stage is the record's Attention.At when this was planned, or zero. If that time changes, the plan is obsolete.
	stage time.Time
}

func newAgenda() *agenda {
	return &agenda{entries: map[dedupe.Key]*entry{}, wake: make(chan struct{}, 1)}
}

// hint adds a record. A known record keeps its time, or every redelivery would cost a read.
func (a *agenda) hint(key dedupe.Key, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.entries[key] == nil {
		a.add(key, nextLook{at: now})
	}
}

// hurry makes a record due now, unless it is being worked on.
func (a *agenda) hurry(key dedupe.Key, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	then := nextLook{at: now}
	if e := a.entries[key]; e != nil {
		if e.place == running {
			return
		}
		then.unsent = e.then.unsent
		heap.Remove(&a.waiting, e.place)
		delete(a.entries, key)
	}
	a.add(key, then)
}

// first returns the earliest record, whether it is due, and when. The time is zero if the agenda is empty.
func (a *agenda) first(now time.Time) (key dedupe.Key, due bool, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.waiting) == 0 {
		return dedupe.Key{}, false, time.Time{}
	}
	e := a.waiting[0]
	return e.key, !e.then.at.After(now), e.then.at
}

// later reports whether a record is being worked on or is not due yet, so that it need not be read.
func (a *agenda) later(rec store.Record, now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	e := a.entries[rec.Key]
	switch {
	case e == nil:
		return false
	case e.place == running:
		return true
	}
	return e.then.at.After(now) && (e.then.stage.IsZero() || e.then.stage.Equal(rec.Attention.At))
}

// begin marks a record as running and returns its plan. ok is false if it is running already.
func (a *agenda) begin(key dedupe.Key) (then nextLook, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	e := a.entries[key]
	switch {
	case e == nil:
		e = &entry{key: key}
		a.entries[key] = e
	case e.place == running:
		return nextLook{}, false
	default:
		heap.Remove(&a.waiting, e.place)
	}
	e.place = running
	return e.then, true
}

// end keeps when to look again; a zero time forgets the record.
func (a *agenda) end(key dedupe.Key, then nextLook) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.entries, key)
	if !then.at.IsZero() {
		a.add(key, then)
	}
}

func (a *agenda) add(key dedupe.Key, then nextLook) {
	if len(a.entries) >= maxAgenda {
		return
	}
	e := &entry{key: key, then: then}
	a.entries[key] = e
	heap.Push(&a.waiting, e)
	if e.place != 0 {
		return // An earlier entry will wake the runner.
	}
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// byTime is a heap, the earliest first.
type byTime []*entry

// Len implements [heap.Interface].
func (b byTime) Len() int { return len(b) }

// Less implements [heap.Interface].
func (b byTime) Less(i, j int) bool { return b[i].then.at.Before(b[j].then.at) }

// Swap implements [heap.Interface].
func (b byTime) Swap(i, j int) {
	b[i], b[j] = b[j], b[i]
	b[i].place = i
	b[j].place = j
}

// Push implements [heap.Interface].
func (b *byTime) Push(x any) {
	if e, ok := x.(*entry); ok {
		e.place = len(*b)
		*b = append(*b, e)
	}
}

// Pop implements [heap.Interface].
func (b *byTime) Pop() any {
	last := len(*b) - 1
	e := (*b)[last]
	(*b)[last] = nil
	*b = (*b)[:last]
	return e
}
