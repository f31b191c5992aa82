package workertest

import (
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Queue is a broker in memory with visibility timeouts, groups, delays and dead letters, whose calls can be made to
// fail by script. Its clock is the bubble's.
type Queue struct {
	Visibility time.Duration
	Eager      bool // hands out what is behind a held message of its group, as a log does
	Journal    *Journal
	Faults     QueueFaults

	Mu      sync.Mutex
	Entries []*Entry
	changed chan struct{} // closed and replaced when something may have become visible
	dead    []DeadLetter
	calls   map[string]int
	held    int
	MaxHeld int
	Closed  bool
}

// QueueFaults are asked before a call does anything; nil: no fault.
type QueueFaults struct {
	Receive               func(call int) error
	Ack, Nack, Extend     func(m *queue.Message) error
	DeadLetter            func(m *queue.Message) error
	Closing               func() error
	Late                  func() []*queue.Message // what Receive still answers with after its context has ended
	ExtendHangs           func() bool
	ExtendTime, NackTakes time.Duration // before it does something, and after
}

// Entry is a message in the queue.
type Entry struct {
	Message   queue.Message
	VisibleAt time.Time
	Receives  []time.Time
	handle    int
	inFlight  bool
	Gone      bool
	Delays    []time.Duration // of its nacks
}

var _ queue.Source = (*Queue)(nil)

// NewQueue returns an empty queue.
func NewQueue(visibility time.Duration) *Queue {
	return &Queue{
		Visibility: visibility, Journal: &Journal{}, changed: make(chan struct{}), calls: map[string]int{},
	}
}

// Send adds messages, which are visible at once.
func (q *Queue) Send(msgs ...queue.Message) {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	for _, m := range msgs {
		q.Entries = append(q.Entries, &Entry{Message: m, VisibleAt: time.Now()})
	}
	q.wake()
}

func (q *Queue) wake() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// Redrive sends dead letters again.
func (q *Queue) Redrive() {
	q.Mu.Lock()
	dead := q.dead
	q.dead = nil
	var again []queue.Message
	for _, d := range dead {
		i := slices.IndexFunc(q.Entries, func(e *Entry) bool { return e.Message.ID == d.id })
		m := q.Entries[i].Message
		m.ID += "-redriven" // SQS and Kafka give it a new id too.
		again = append(again, m)
	}
	q.Mu.Unlock()
	q.Send(again...)
}

// Count returns the number of calls of one kind.
func (q *Queue) Count(call string) int {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	return q.calls[call]
}

// Letters returns the dead letters.
func (q *Queue) Letters() []DeadLetter {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	return slices.Clone(q.dead)
}

// Left is how many messages are neither acked nor dead-lettered.
func (q *Queue) Left() int {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	n := 0
	for _, e := range q.Entries {
		if !e.Gone {
			n++
		}
	}
	return n
}

// Entry finds a message by its id, the first one if there are several.
func (q *Queue) Entry(id string) Entry {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	for _, e := range q.Entries {
		if e.Message.ID == id {
			return *e
		}
	}
	return Entry{}
}
