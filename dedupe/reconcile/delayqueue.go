package reconcile

import (
	"container/heap"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// maxQueued limits the delay queue. The reconciler's next index query or table scan finds dropped records again.
const maxQueued = 10_000

// delayQueue holds the records that a reconciler works on or will process later, such as an unknown outcome whose
// lookup is not due yet. It only saves reads and time; no guarantee depends on it. It uses this machine's clock, as
// timers do.
type delayQueue struct {
	mu      sync.Mutex
	entries map[dedupe.Key]*delayQueueEntry
	waiting dueTimeHeap
	wake    chan struct{} // signals that a new entry is due first
}

type delayQueueEntry struct {
	key       dedupe.Key
	plan      recheckPlan
	heapIndex int // the index in waiting, or indexRunning
}

// indexRunning is the heapIndex of an entry that is being worked on.
const indexRunning = -1

// A recheckPlan says when to look at a record again. Its zero value forgets the record, until something finds it again.
type recheckPlan struct {
	at           time.Time
	loadFailures int // how often in a row it could not be loaded
	// attentionAt is the record's Attention.At (since when it needs attention) when this was planned, or zero.
	// If that time changes, the plan is obsolete.
	attentionAt time.Time
	// firstSend says that the scan has just marked the record's outbox messages as unsent, and the reconciler has yet
	// to try publishing them.
	firstSend bool
}

func newDelayQueue() *delayQueue {
	return &delayQueue{entries: map[dedupe.Key]*delayQueueEntry{}, wake: make(chan struct{}, 1)}
}

// addIfAbsent adds a record. A known record keeps its time, or every redelivery would cost a read.
func (q *delayQueue) addIfAbsent(key dedupe.Key, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.entries[key] == nil {
		q.add(key, recheckPlan{at: now})
	}
}

// reschedule sets a record's plan, unless the record is being worked on.
func (q *delayQueue) reschedule(key dedupe.Key, then recheckPlan) {
	if _, ok := q.markRunning(key); ok {
		q.markDone(key, then)
	}
}

// peek returns the earliest record, whether it is due, and when. The time is zero if the delay queue is empty.
func (q *delayQueue) peek(now time.Time) (key dedupe.Key, due bool, at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return dedupe.Key{}, false, time.Time{}
	}
	e := q.waiting[0]
	return e.key, !e.plan.at.After(now), e.plan.at
}

// isRunningOrDelayed reports whether a record is being worked on or is not due yet, so that it need not be read.
func (q *delayQueue) isRunningOrDelayed(rec store.Record, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	e := q.entries[rec.Key]
	switch {
	case e == nil:
		return false
	case e.heapIndex == indexRunning:
		return true
	}
	return e.plan.at.After(now) && (e.plan.attentionAt.IsZero() || e.plan.attentionAt.Equal(rec.Attention.At))
}

// markRunning marks a record as running and returns its plan. ok is false if it is running already.
func (q *delayQueue) markRunning(key dedupe.Key) (then recheckPlan, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	e := q.entries[key]
	switch {
	case e == nil:
		e = &delayQueueEntry{key: key}
		q.entries[key] = e
	case e.heapIndex == indexRunning:
		return recheckPlan{}, false
	default:
		heap.Remove(&q.waiting, e.heapIndex)
	}
	e.heapIndex = indexRunning
	return e.plan, true
}

// markDone keeps when to check again; a zero time forgets the record.
func (q *delayQueue) markDone(key dedupe.Key, then recheckPlan) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.entries, key)
	if !then.at.IsZero() {
		q.add(key, then)
	}
}

func (q *delayQueue) add(key dedupe.Key, then recheckPlan) {
	if len(q.entries) >= maxQueued {
		return
	}
	e := &delayQueueEntry{key: key, plan: then}
	q.entries[key] = e
	heap.Push(&q.waiting, e)
	if e.heapIndex != 0 {
		return // An earlier entry will wake the reconciler.
	}
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// dueTimeHeap is a heap, the earliest first.
type dueTimeHeap []*delayQueueEntry

// Len implements [heap.Interface].
func (h dueTimeHeap) Len() int { return len(h) }

// Less implements [heap.Interface].
func (h dueTimeHeap) Less(i, j int) bool { return h[i].plan.at.Before(h[j].plan.at) }

// Swap implements [heap.Interface].
func (h dueTimeHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex = i
	h[j].heapIndex = j
}

// Push implements [heap.Interface].
func (h *dueTimeHeap) Push(x any) {
	if e, ok := x.(*delayQueueEntry); ok {
		e.heapIndex = len(*h)
		*h = append(*h, e)
	}
}

// Pop implements [heap.Interface].
func (h *dueTimeHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return e
}
