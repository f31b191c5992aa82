package workertest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A Queue is an in-memory broker that supports visibility timeouts, message groups, delays and dead letters. Set Faults
// to make its calls fail. In a testing/synctest bubble it uses the fake clock.
type Queue struct {
	Visibility      time.Duration
	NoGroupBlocking bool // deliver a group's later messages while an earlier one is in flight, as Kafka does
	Shared          bool // whether workers compete for messages, as on SQS
	MaxReceives     int  // the receive limit that a Shared queue reports but does not enforce; default 100
	Journal         *CallOrderLog
	Faults          QueueFaultHooks

	Mu          sync.Mutex
	Entries     []*QueueEntry
	changed     chan struct{} // closed and replaced when a message may have become visible
	deadLetters []DeadLetter
	calls       map[string]int
	inFlight    int
	MaxInFlight int
	Closed      bool
}

// QueueFaultHooks injects faults into a [Queue]. Each hook runs before the corresponding call takes effect. Nil hooks
// are ignored.
type QueueFaultHooks struct {
	Receive                    func(call int) error
	Ack, Nack, Extend          func(m *queue.Message) error
	DeadLetter                 func(m *queue.Message) error
	Close                      func() error
	LateMessages               func() []*queue.Message // messages for Receive to return after its context is done
	ExtendHangs                func() bool
	ExtendLatency, NackLatency time.Duration // delay before Extend takes effect, and after Nack does
}

// QueueEntry is a message in the queue.
type QueueEntry struct {
	Message      queue.Message
	VisibleAt    time.Time
	ReceiveTimes []time.Time
	handle       int
	inFlight     bool
	Deleted      bool
	NackDelays   []time.Duration // the delay requested by each nack
}

var _ queue.Source = (*Queue)(nil)

// NewQueue returns an empty queue.
func NewQueue(visibility time.Duration) *Queue {
	return &Queue{
		Visibility: visibility, Journal: &CallOrderLog{}, changed: make(chan struct{}), calls: map[string]int{},
	}
}

// Send enqueues messages and makes them visible immediately.
func (q *Queue) Send(msgs ...queue.Message) {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	for _, m := range msgs {
		q.Entries = append(q.Entries, &QueueEntry{Message: m, VisibleAt: time.Now()})
	}
	q.wakeReceivers()
}

func (q *Queue) wakeReceivers() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// Redrive moves all dead letters back to the queue.
func (q *Queue) Redrive() {
	q.Mu.Lock()
	dead := q.deadLetters
	q.deadLetters = nil
	var again []queue.Message
	for _, d := range dead {
		i := slices.IndexFunc(q.Entries, func(e *QueueEntry) bool { return e.Message.ID == d.id })
		m := q.Entries[i].Message
		m.ID += "-redriven" // A redriven message gets a new ID, as on SQS and Kafka.
		if !m.EnqueuedAt.IsZero() {
			m.EnqueuedAt = time.Now()
		}
		again = append(again, m)
	}
	q.Mu.Unlock()
	q.Send(again...)
}

// CallCount returns the number of calls of the given kind, such as "receive" or "ack".
func (q *Queue) CallCount(call string) int {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	return q.calls[call]
}

// DeadLetters returns the messages currently in the dead-letter queue.
func (q *Queue) DeadLetters() []DeadLetter {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	return slices.Clone(q.deadLetters)
}

// UnsettledCount returns the number of messages that have been neither acked nor dead-lettered.
func (q *Queue) UnsettledCount() int {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	n := 0
	for _, e := range q.Entries {
		if !e.Deleted {
			n++
		}
	}
	return n
}

// EntryByID returns the first entry with the given message ID.
func (q *Queue) EntryByID(id string) QueueEntry {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	for _, e := range q.Entries {
		if e.Message.ID == id {
			return *e
		}
	}
	return QueueEntry{}
}

// RevokingSource is a source whose messages can be revoked, as in a Kafka rebalance.
type RevokingSource struct {
	*Queue

	Revoked chan struct{}
}

// Receive implements [queue.Source].
func (s RevokingSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	ms, err := s.Queue.Receive(ctx, limit)
	for _, m := range ms {
		m.Revoked = s.Revoked
	}
	return ms, err
}

type receiptHandle struct {
	e      *QueueEntry
	handle int
}

// Receive implements [queue.Source].
func (q *Queue) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	q.Mu.Lock()
	q.calls["receive"]++
	call, fault := q.calls["receive"], q.Faults.Receive
	q.Mu.Unlock()
	if fault != nil {
		if err := fault(call); err != nil {
			return nil, err
		}
	}
	for {
		msgs, changed, next := q.TakeVisible(limit)
		if len(msgs) > 0 {
			return msgs, nil
		}
		timer := time.NewTimer(next)
		select {
		case <-changed:
			// A worker that is shutting down may requeue a message before the cancellation propagates to ctx. Wait
			// until ctx is canceled or all other goroutines are blocked.
			_ = SleepContext(ctx, time.Nanosecond)
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil { // Cancellation takes priority over a message that arrived at the same time.
			if late := q.Faults.LateMessages; late != nil {
				return late(), ctx.Err()
			}
			return nil, ctx.Err()
		}
	}
}

// TakeVisible delivers up to limit visible messages. Unless NoGroupBlocking is set, an invisible message blocks the
// later messages in its group.
func (q *Queue) TakeVisible(limit int) (msgs []*queue.Message, changed <-chan struct{}, next time.Duration) {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	now, blocked := time.Now(), map[string]bool{}
	next = time.Hour
	for _, e := range q.Entries {
		switch wait := e.VisibleAt.Sub(now); {
		case e.Deleted || e.Message.Group != "" && blocked[e.Message.Group]:
		case wait > 0:
			next = min(next, wait)
			blocked[e.Message.Group] = !q.NoGroupBlocking
		case len(msgs) < limit:
			msgs = append(msgs, q.deliver(e, now))
		}
	}
	return msgs, q.changed, next
}

func (q *Queue) deliver(e *QueueEntry, now time.Time) *queue.Message {
	if !e.inFlight {
		q.inFlight++
	}
	q.MaxInFlight = max(q.MaxInFlight, q.inFlight)
	e.handle++
	e.inFlight = true
	e.VisibleAt = now.Add(q.Visibility)
	e.ReceiveTimes = append(e.ReceiveTimes, now)
	m := e.Message
	m.ReceiveCount = len(e.ReceiveTimes)
	m.Receipt = receiptHandle{e, e.handle}
	return &m
}

// updateInFlight counts a call, and runs f on the message's entry. It fails if m is no longer the current delivery.
func (q *Queue) updateInFlight(
	call string, m *queue.Message, fault func(*queue.Message) error, f func(*QueueEntry),
) error {
	q.Mu.Lock()
	q.calls[call]++
	q.Mu.Unlock()
	if fault != nil {
		if err := fault(m); err != nil {
			return err
		}
	}
	q.Mu.Lock()
	defer q.Mu.Unlock()
	r, ok := m.Receipt.(receiptHandle)
	if !ok || r.handle != r.e.handle || r.e.Deleted || !time.Now().Before(r.e.VisibleAt) {
		return fmt.Errorf("%s of %s: %w", call, m.ID, queue.ErrNotHeld)
	}
	f(r.e)
	return nil
}

func (q *Queue) ack(m *queue.Message) error {
	return q.updateInFlight("ack", m, q.Faults.Ack, func(e *QueueEntry) {
		q.Journal.Add("ack %s", m.ID)
		q.RemoveLocked(e)
	})
}

// RemoveLocked removes an entry. The caller must hold Mu.
func (q *Queue) RemoveLocked(e *QueueEntry) {
	e.Deleted = true
	e.inFlight = false
	q.inFlight--
	q.wakeReceivers()
}

// Nack makes a message visible after delay.
func (q *Queue) Nack(m *queue.Message, delay time.Duration) error {
	defer AdvanceFakeTime(q.Faults.NackLatency)
	return q.updateInFlight("nack", m, q.Faults.Nack, func(e *QueueEntry) {
		q.Journal.Add("nack %s", m.ID)
		e.inFlight = false
		e.VisibleAt = time.Now().Add(delay)
		e.NackDelays = append(e.NackDelays, delay)
		q.inFlight--
		q.wakeReceivers()
	})
}

// Extend implements [queue.Source].
func (q *Queue) Extend(ctx context.Context, m *queue.Message) error {
	if q.Faults.ExtendHangs != nil && q.Faults.ExtendHangs() {
		<-ctx.Done()
		return ctx.Err()
	}
	if d := q.Faults.ExtendLatency; d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return q.updateInFlight("extend", m, q.Faults.Extend, func(e *QueueEntry) {
		e.VisibleAt = time.Now().Add(q.Visibility)
	})
}

// Describe implements [queue.Source].
func (q *Queue) Describe() queue.Capabilities {
	caps := queue.Capabilities{
		Name: "a test queue", VisibilityTimeout: q.Visibility, CompetingConsumers: q.Shared, UniqueIDs: true,
	}
	if q.Shared {
		caps.MaxReceives = cmp.Or(q.MaxReceives, 100)
	}
	return caps
}

// Settle implements [queue.Source].
func (q *Queue) Settle(_ context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	switch settlement.Disposition {
	case queue.Acked:
		return false, q.ack(m)
	case queue.Nacked:
		return false, q.Nack(m, settlement.Delay)
	case queue.DeadLettered:
		return false, q.deadLetter(m, settlement)
	case queue.Abandoned: // The message is redelivered after its visibility timeout.
	}
	return false, nil
}

func (q *Queue) deadLetter(m *queue.Message, settlement queue.Settlement) error {
	return q.updateInFlight("dead-letter", m, q.Faults.DeadLetter, func(e *QueueEntry) {
		q.Journal.Add("dead %s %s", m.ID, settlement.Reason)
		q.deadLetters = append(q.deadLetters,
			DeadLetter{m.ID, string(m.Body), settlement, parseHistory(settlement.History)})
		q.RemoveLocked(e)
	})
}

// Close implements [queue.Source].
func (q *Queue) Close(context.Context) error {
	q.Mu.Lock()
	q.Closed = true
	q.Mu.Unlock()
	q.Journal.Add("close")
	if q.Faults.Close != nil {
		return q.Faults.Close()
	}
	return nil
}

// MinimalSource is a source that reports no optional capabilities, such as visibility extension, and has no dead-letter
// queue.
type MinimalSource struct{ queue.Source }

// Describe implements [queue.Source].
func (MinimalSource) Describe() queue.Capabilities { return queue.Capabilities{} }

// Settle implements [queue.Source].
func (s MinimalSource) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.Disposition == queue.DeadLettered {
		return false, queue.ErrNoDeadLetterQueue
	}
	return s.Source.Settle(ctx, m, settlement)
}
