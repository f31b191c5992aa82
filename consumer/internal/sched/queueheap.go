package sched

import "container/heap"

// A readyQueueHeap keeps ready queues in the order of comparePriority, so that a start need not compare
// thousands of tenants. A ready queue holds one tenant's messages that wait for a free handler, and the top queue is
// served first. For fairness, that is the tenant with the fewest running handlers, and among equals the longest wait.
//
// An operation has one heap for first tries and one for retries. A retry gains priority more slowly as it waits, so in
// a mixed heap the mere passing of time would break the order. Whatever else changes a ready queue's rank must be
// followed by fixHeap.
type readyQueueHeap struct {
	queues []*readyQueue
	active bool // It is in Scheduler.heaps.
}

func (q *readyQueue) queueHeap() *readyQueueHeap {
	if q.isRetryQueue() {
		return &q.scope.operation.retries
	}
	return &q.scope.operation.firstTries
}

// fixHeap moves a ready queue to its new position in its heap.
// An empty one leaves, so that no heap keeps a tenant that has no messages left.
func (q *readyQueue) fixHeap() {
	switch {
	case !q.inHeap: // It is empty or may not start yet. activateQueue pushes it when that changes.
	case len(q.ready) == 0:
		heap.Remove(q.queueHeap(), q.heapIndex)
	default:
		heap.Fix(q.queueHeap(), q.heapIndex)
	}
}

// Len implements [heap.Interface].
func (h *readyQueueHeap) Len() int { return len(h.queues) }

// Less implements [heap.Interface]. All queues of one heap gain priority at the same rate, so any time can stand in for
// now.
func (h *readyQueueHeap) Less(i, j int) bool {
	a, b := h.queues[i], h.queues[j]
	return comparePriority(a, b, a.intervalStart) < 0
}

// Swap implements [heap.Interface].
func (h *readyQueueHeap) Swap(i, j int) {
	h.queues[i], h.queues[j] = h.queues[j], h.queues[i]
	h.queues[i].heapIndex = i
	h.queues[j].heapIndex = j
}

// Push implements [heap.Interface].
func (h *readyQueueHeap) Push(x any) {
	queue := x.(*readyQueue) //nolint:forcetypeassert // Only activateQueue pushes.
	queue.inHeap = true
	queue.heapIndex = len(h.queues)
	h.queues = append(h.queues, queue)
}

// Pop implements [heap.Interface].
func (h *readyQueueHeap) Pop() any {
	last := len(h.queues) - 1
	queue := h.queues[last]
	queue.inHeap = false
	h.queues[last] = nil
	h.queues = h.queues[:last]
	return queue
}
