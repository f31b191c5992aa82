package flow

import "container/heap"

// A turnHeap keeps lines in the order of compareTurns, so that a start need not compare thousands of tenants.
//
// An operation has one heap for first tries and one for retries. Waiting counts less for retries, so the order of a
// mixed heap would change as time passes. Whatever else changes a line's rank must be followed by fixTurn.
type turnHeap struct {
	lines  []*line
	listed bool // It is in Scheduler.turns.
}

func (l *line) turnHeap() *turnHeap {
	if l.isRetries() {
		return &l.class.operation.retries
	}
	return &l.class.operation.first
}

// fixTurn moves a line to its new position in its heap. An empty line leaves, so that no heap keeps a finished class.
func (l *line) fixTurn() {
	switch {
	case !l.hasTurn:
	case len(l.ready) == 0:
		heap.Remove(l.turnHeap(), l.turnIndex)
	default:
		heap.Fix(l.turnHeap(), l.turnIndex)
	}
}

// Len implements [heap.Interface].
func (h *turnHeap) Len() int { return len(h.lines) }

// Less implements [heap.Interface]. Any time gives the same order.
func (h *turnHeap) Less(i, j int) bool {
	a, b := h.lines[i], h.lines[j]
	return compareTurns(a, b, a.gapBegan) < 0
}

// Swap implements [heap.Interface].
func (h *turnHeap) Swap(i, j int) {
	h.lines[i], h.lines[j] = h.lines[j], h.lines[i]
	h.lines[i].turnIndex = i
	h.lines[j].turnIndex = j
}

// Push implements [heap.Interface].
func (h *turnHeap) Push(x any) {
	l := x.(*line) //nolint:forcetypeassert // Only offerTurn pushes.
	l.hasTurn = true
	l.turnIndex = len(h.lines)
	h.lines = append(h.lines, l)
}

// Pop implements [heap.Interface].
func (h *turnHeap) Pop() any {
	last := len(h.lines) - 1
	l := h.lines[last]
	l.hasTurn = false
	h.lines[last] = nil
	h.lines = h.lines[:last]
	return l
}
