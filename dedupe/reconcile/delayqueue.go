package reconcile

import (
	"container/heap"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// maxQueued is the capacity of the delay queue. Records that don't fit are dropped, and are found again by the next
// index query or table scan.
const maxQueued = 10_000

// delayQueue holds the records that a reconciler is processing or will process later, such as an unknown outcome whose
// lookup is not yet due. It is only an optimization that saves reads and time; correctness does not depend on it. Like
// timers, it uses the local clock.
type delayQueue struct {
	mu      sync.Mutex
	entries map[dedupe.Key]*delayQueueEntry
	waiting dueTimeHeap
	wake    chan struct{} // signaled when a new entry becomes the earliest one due

	deferrals int // calls of deferSearches that await their resumeSearches; several if calls of RunOnce overlap
}

type delayQueueEntry struct {
	key        dedupe.Key
	plan       recheckPlan
	heapIndex  int // the index in waiting, or indexRunning
	isDeferred bool
}

// indexRunning is the heapIndex of an entry that is being processed.
const indexRunning = -1

// A recheckPlan specifies when to check a record again. The zero value drops the record from the queue until it is
// rediscovered.
type recheckPlan struct {
	at           time.Time
	loadFailures int // number of consecutive failures to load the record
	// attentionAt is the record's Attention.At (when it began to need attention) at the time the plan was made, or
	// zero. If Attention.At changes, the plan is obsolete.
	attentionAt time.Time
	// firstSend is true if the scan just flagged the record's outbox messages as unsent and the reconciler has not yet
	// tried to send them.
	firstSend bool
	// resendAt is the end of the record's wait for a lagging search, if any. An earlier search cannot allow a retry.
	resendAt time.Time
}

func newDelayQueue() *delayQueue {
	return &delayQueue{entries: map[dedupe.Key]*delayQueueEntry{}, wake: make(chan struct{}, 1)}
}

// addIfAbsent queues a record for immediate processing. A record that is already queued keeps its due time, because
// otherwise every redelivery would cost a read.
func (q *delayQueue) addIfAbsent(key dedupe.Key, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.entries[key] == nil {
		q.add(key, recheckPlan{at: now})
	}
}

// reschedule sets a record's plan, unless the record is being processed.
func (q *delayQueue) reschedule(key dedupe.Key, plan recheckPlan) {
	if _, ok := q.markRunning(key); ok {
		q.markDone(key, plan)
	}
}

// deferSearches delays the due searches that cannot allow a retry. Each call needs a matching call of resumeSearches.
// The searches stay in the heap, so that a poll still notices if their plans are obsolete.
func (q *delayQueue) deferSearches(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.deferrals++
	for _, e := range q.waiting {
		if !e.plan.at.After(now) && now.Before(e.plan.resendAt) {
			e.plan.at, e.isDeferred = e.plan.resendAt, true
		}
	}
	heap.Init(&q.waiting)
}

// resumeSearches makes the deferred searches due at now, unless another caller still defers them.
func (q *delayQueue) resumeSearches(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.deferrals--; q.deferrals > 0 {
		return
	}
	for _, e := range q.waiting {
		if e.isDeferred {
			e.plan.at, e.isDeferred = now, false
		}
	}
	heap.Init(&q.waiting)
	q.signalWake()
}

// peek returns the key of the earliest record, whether it is due, and its due time, which is zero if no record is
// waiting.
func (q *delayQueue) peek(now time.Time) (key dedupe.Key, due bool, at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return dedupe.Key{}, false, time.Time{}
	}
	e := q.waiting[0]
	return e.key, !e.plan.at.After(now), e.plan.at
}

// isRunningOrDelayed reports whether rec is being processed or is not yet due, in which case there is no need to load
// it.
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

// markRunning marks a record as running and returns its plan. ok is false if it is already running.
func (q *delayQueue) markRunning(key dedupe.Key) (plan recheckPlan, ok bool) {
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

// markDone marks a record as no longer running and schedules its next check. If plan.at is zero, it drops the record.
func (q *delayQueue) markDone(key dedupe.Key, plan recheckPlan) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.entries, key)
	if !plan.at.IsZero() {
		q.add(key, plan)
	}
}

func (q *delayQueue) add(key dedupe.Key, plan recheckPlan) {
	if len(q.entries) >= maxQueued {
		return
	}
	e := &delayQueueEntry{key: key, plan: plan}
	q.entries[key] = e
	heap.Push(&q.waiting, e)
	if e.heapIndex == 0 { // Otherwise an earlier entry will wake the reconciler.
		q.signalWake()
	}
}

func (q *delayQueue) signalWake() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// dueTimeHeap is a min-heap of entries ordered by due time.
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
