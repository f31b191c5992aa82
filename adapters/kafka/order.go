package kafka

import (
	"cmp"
	"container/heap"
	"slices"
)

// fifo hands records out in the order in which they became ready.
type fifo struct {
	all  []*record
	head int
}

func (f *fifo) empty() bool { return f.head == len(f.all) }

func (f *fifo) size() int { return len(f.all) - f.head }

func (f *fifo) push(r *record) { f.all = append(f.all, r) }

// pop removes the first record. There must be one.
func (f *fifo) pop() *record {
	r := f.all[f.head]
	f.all[f.head] = nil
	if f.head++; f.empty() {
		f.all, f.head = f.all[:0], 0
	} else if f.head > 1024 && f.head > len(f.all)/2 {
		f.all, f.head = slices.Delete(f.all, 0, f.head), 0
	}
	return r
}

// dueHeap is a min-heap of records by due time.
type dueHeap []*record

func (h dueHeap) Len() int           { return len(h) }
func (h dueHeap) Less(i, j int) bool { return h[i].due.Before(h[j].due) }
func (h dueHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }

// Push implements [heap.Interface].
func (h *dueHeap) Push(x any) { *h = append(*h, x.(*record)) } //nolint:forcetypeassert // nothing else is pushed

// Pop implements [heap.Interface].
func (h *dueHeap) Pop() any {
	old := *h
	r := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return r
}

// drop forgets the records of a partition.
func (h *dueHeap) drop(p *partition) {
	*h = slices.DeleteFunc(*h, func(r *record) bool { return r.part == p })
	heap.Init(h)
}

func (f *fifo) drop(p *partition) {
	f.all = slices.DeleteFunc(f.all[f.head:], func(r *record) bool { return r.part == p })
	f.head = 0
}

func sorted(all []Partition) []Partition {
	slices.SortFunc(all, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}
