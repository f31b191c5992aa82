package sched

import "container/heap"

// A readyQueueHeap orders ready queues by comparePriority, so that starting an entry does not require comparing
// thousands of tenants. Each ready queue holds one tenant's messages that are waiting for a slot. For fairness, the top
// queue, which is served first, belongs to the tenant with the fewest running handlers. Ties go to the queue that has
// waited longest.
//
// Each operation has one heap for first tries and one for retries. Retries gain priority more slowly as they wait, so
// the order of a combined heap would become invalid over time. Any other change to a ready queue's priority must be
// followed by a call to fixHeap.
type readyQueueHeap struct {
	queues []*readyQueue
	active bool // whether the heap is in Scheduler.heaps
}

func (q *readyQueue) queueHeap() *readyQueueHeap {
	if q.isRetryQueue() {
		return &q.scope.operation.retries
	}
	return &q.scope.operation.firstTries
}

// fixHeap restores the heap order after q's priority changes. If q is empty, it is removed, so that the heap does not
// retain tenants that have no messages left.
func (q *readyQueue) fixHeap() {
	switch {
	case !q.inHeap: // The queue is empty or cannot start yet. activateQueue pushes it when that changes.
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
	queue := x.(*readyQueue) //nolint:forcetypeassert // activateQueue is the only caller of heap.Push.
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
