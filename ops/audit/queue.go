package audit

import (
	"fmt"
	"sync"
	"time"
)

// queue is the buffer between Observe and the appending goroutine. It is a locked slice rather than a channel, because
// a marker for dropped entries must take their place in the order.
type queue struct {
	name  string // the trail's random name
	limit int

	mu      sync.Mutex
	entries []Entry
	next    uint64 // number of the next ID
	missing Entry  // the pending marker, if Dropped > 0
	dropped int64  // the total
	taken   int    // entries on their way to the sink
	stalled bool   // a caller's wait has timed out since the last take
	closed  bool   // push refuses entries
	ended   bool   // the appending goroutine has ended

	filled chan struct{} // holds one token while there may be something to take
	room   chan struct{} // closed and replaced when something was taken
}

func newQueue(name string, limit int) *queue {
	return &queue{name: name, limit: limit, filled: make(chan struct{}, 1), room: make(chan struct{})}
}

// push adds an entry if it fits. Otherwise it returns a channel to wait on, or nil if waiting cannot help.
func (q *queue) push(e Entry) (ok bool, room <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return false, nil
	case len(q.entries) < q.limit:
		q.addMarker()
		q.add(e)
		q.signal()
		return true, nil
	case q.stalled:
		return false, nil
	}
	return false, q.room
}

// drop counts an entry that found no room.
func (q *queue) drop(at time.Time, waited bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.dropped++
	if q.ended { // Nobody would append the marker.
		return
	}
	at = at.Round(0).UTC()
	if q.missing.Dropped == 0 {
		q.missing = Entry{Event: EventDropped, DroppedSince: at}
	}
	q.missing.Dropped++
	q.missing.Time = at
	q.stalled = q.stalled || waited && len(q.entries) >= q.limit
	q.signal()
}

// addMarker adds the marker for dropped entries. It may exceed the limit: at most one marker lies between two entries.
func (q *queue) addMarker() {
	if q.missing.Dropped > 0 {
		q.add(q.missing)
		q.missing = Entry{}
	}
}

func (q *queue) add(e Entry) {
	e.ID = fmt.Sprintf("%s-%012d", q.name, q.next)
	q.next++
	q.entries = append(q.entries, e)
}

func (q *queue) signal() {
	select {
	case q.filled <- struct{}{}:
	default:
	}
}

// take removes up to n entries and wakes the callers that wait for room.
func (q *queue) take(n int) []Entry {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == 0 {
		q.addMarker() // No later entry has added the marker.
	}
	n = min(n, len(q.entries))
	batch := append([]Entry(nil), q.entries[:n]...)
	rest := copy(q.entries, q.entries[n:])
	clear(q.entries[rest:])
	q.entries = q.entries[:rest]
	q.taken += n
	q.ended = q.ended || q.closed && n == 0
	if n > 0 {
		q.stalled = false
		close(q.room)
		q.room = make(chan struct{})
	}
	return batch
}

// end notes that the appending goroutine has ended. Entries may be left.
func (q *queue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
}

// finish notes that n of the taken entries are done.
func (q *queue) finish(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken -= n
}

// count returns how many entries are buffered or being appended, including a pending marker, and how many were dropped.
func (q *queue) count() (waiting int, dropped int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	waiting = len(q.entries) + q.taken
	if len(q.entries) == 0 && q.missing.Dropped > 0 {
		waiting++
	}
	return waiting, q.dropped
}

// close makes push refuse, and wakes the callers that wait for room.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	q.closed = true
	close(q.room)
	q.room = make(chan struct{})
}
