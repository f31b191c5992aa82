package consumer_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// fakeQueue is a broker in memory with visibility timeouts, groups, delays and dead letters, whose calls can be made to
// fail by script. Its clock is the bubble's.
type fakeQueue struct {
	visibility time.Duration
	eager      bool // hands out what is behind a held message of its group, as a log does
	journal    *journal
	faults     queueFaults

	mu      sync.Mutex
	entries []*entry
	changed chan struct{} // closed and replaced when something may have become visible
	dead    []deadLetter
	calls   map[string]int
	held    int
	maxHeld int
	closed  bool
}

// queueFaults are asked before a call does anything; nil: no fault.
type queueFaults struct {
	receive               func(call int) error
	ack, nack, extend     func(m *queue.Message) error
	deadLetter            func(m *queue.Message) error
	closing               func() error
	late                  func() []*queue.Message // what Receive still answers with after its context has ended
	extendHangs           func() bool
	extendTime, nackTakes time.Duration // before it does something, and after
}

type entry struct {
	m         queue.Message
	visibleAt time.Time
	receives  []time.Time
	handle    int
	inFlight  bool
	gone      bool
	delays    []time.Duration // of its nacks
}

type deadLetter struct {
	id   string
	body string
	queue.Disposal
	history
}

type history = deadletter.History

// parseHistory is the reverse of History.String.
func parseHistory(text string) history {
	var h struct {
		history
		State string
		First time.Time `json:"first_attempt_at"`
	}
	if err := json.Unmarshal([]byte(text), &h); err != nil {
		panic(err)
	}
	h.FirstAttemptAt = h.First
	for _, s := range []store.State{
		store.StateInProgress, store.StateCompleted, store.StateFailed, store.StateReleased, store.StateUnknown,
	} {
		if s.String() == h.State {
			h.history.State = s
		}
	}
	return h.history
}

type receipt struct {
	e      *entry
	handle int
}

var _ queue.Source = (*fakeQueue)(nil)

func newQueue(visibility time.Duration) *fakeQueue {
	return &fakeQueue{
		visibility: visibility, journal: &journal{}, changed: make(chan struct{}), calls: map[string]int{},
	}
}

// message makes one with a key; body is JSON.
func message(key, body string) queue.Message {
	return queue.Message{
		ID: "m-" + key, Attributes: []queue.Attribute{attr(queue.DefaultKeyAttribute, key)}, Body: []byte(body),
	}
}

func attr(name, value string) queue.Attribute {
	return queue.Attribute{Name: name, Value: []byte(value)}
}

func inGroup(group string, m queue.Message) queue.Message {
	m.Group = group
	return m
}

func (q *fakeQueue) send(msgs ...queue.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, m := range msgs {
		q.entries = append(q.entries, &entry{m: m, visibleAt: time.Now()})
	}
	q.wake()
}

func (q *fakeQueue) wake() {
	close(q.changed)
	q.changed = make(chan struct{})
}

func (q *fakeQueue) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	q.mu.Lock()
	q.calls["receive"]++
	call, fault := q.calls["receive"], q.faults.receive
	q.mu.Unlock()
	if fault != nil {
		if err := fault(call); err != nil {
			return nil, err
		}
	}
	for {
		msgs, changed, next := q.take(limit)
		if len(msgs) > 0 {
			return msgs, nil
		}
		timer := time.NewTimer(next)
		select {
		case <-changed:
			// A stop that handed a message back may not have reached ctx yet. Wait until it has, or until all others
			// rest.
			_ = wait(ctx, time.Nanosecond)
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil { // also if something came at the same moment
			if late := q.faults.late; late != nil {
				return late(), ctx.Err()
			}
			return nil, ctx.Err()
		}
	}
}

// take hands out what is visible. A message of a group whose predecessor is in flight or delayed is not.
func (q *fakeQueue) take(limit int) (msgs []*queue.Message, changed <-chan struct{}, next time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, blocked := time.Now(), map[string]bool{}
	next = time.Hour
	for _, e := range q.entries {
		switch wait := e.visibleAt.Sub(now); {
		case e.gone || e.m.Group != "" && blocked[e.m.Group]:
		case wait > 0:
			next = min(next, wait)
			blocked[e.m.Group] = !q.eager
		case len(msgs) < limit:
			msgs = append(msgs, q.handOut(e, now))
		}
	}
	return msgs, q.changed, next
}

func (q *fakeQueue) handOut(e *entry, now time.Time) *queue.Message {
	if !e.inFlight {
		q.held++
	}
	q.maxHeld = max(q.maxHeld, q.held)
	e.handle++
	e.inFlight, e.visibleAt, e.receives = true, now.Add(q.visibility), append(e.receives, now)
	m := e.m
	m.Receives, m.Receipt = len(e.receives), receipt{e, e.handle}
	return &m
}

// under runs f on the delivery's entry if it is still the current delivery.
func (q *fakeQueue) under(call string, m *queue.Message, fault func(*queue.Message) error, f func(*entry)) error {
	q.mu.Lock()
	q.calls[call]++
	q.mu.Unlock()
	if fault != nil {
		if err := fault(m); err != nil {
			return err
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	r, ok := m.Receipt.(receipt)
	if !ok || r.handle != r.e.handle || r.e.gone || !time.Now().Before(r.e.visibleAt) {
		return fmt.Errorf("%s of %s: %w", call, m.ID, queue.ErrNotHeld)
	}
	f(r.e)
	return nil
}

func (q *fakeQueue) ack(m *queue.Message) error {
	return q.under("ack", m, q.faults.ack, func(e *entry) {
		q.journal.add("ack %s", m.ID)
		q.done(e)
	})
}

func (q *fakeQueue) done(e *entry) {
	e.gone, e.inFlight = true, false
	q.held--
	q.wake()
}

func (q *fakeQueue) nack(m *queue.Message, delay time.Duration) error {
	defer elapse(q.faults.nackTakes)
	return q.under("nack", m, q.faults.nack, func(e *entry) {
		q.journal.add("nack %s", m.ID)
		e.inFlight, e.visibleAt, e.delays = false, time.Now().Add(delay), append(e.delays, delay)
		q.held--
		q.wake()
	})
}

func (q *fakeQueue) Extend(ctx context.Context, m *queue.Message) error {
	if q.faults.extendHangs != nil && q.faults.extendHangs() {
		<-ctx.Done()
		return ctx.Err()
	}
	if d := q.faults.extendTime; d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return q.under("extend", m, q.faults.extend, func(e *entry) { e.visibleAt = time.Now().Add(q.visibility) })
}

func (q *fakeQueue) Describe() queue.Traits { return queue.Traits{Visibility: q.visibility} }

func (q *fakeQueue) Settle(_ context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	switch d.Disposition {
	case queue.Acked:
		return false, q.ack(m)
	case queue.Nacked:
		return false, q.nack(m, d.Delay)
	case queue.DeadLettered:
		return false, q.deadLetter(m, d)
	}
	return false, nil
}

func (q *fakeQueue) deadLetter(m *queue.Message, d queue.Disposal) error {
	return q.under("dead-letter", m, q.faults.deadLetter, func(e *entry) {
		q.journal.add("dead %s %s", m.ID, d.Reason)
		q.dead = append(q.dead, deadLetter{m.ID, string(m.Body), d, parseHistory(d.History)})
		q.done(e)
	})
}

func (q *fakeQueue) Close(context.Context) error {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.journal.add("close")
	if q.faults.closing != nil {
		return q.faults.closing()
	}
	return nil
}

// redrive sends dead letters again.
func (q *fakeQueue) redrive() {
	q.mu.Lock()
	dead := q.dead
	q.dead = nil
	var again []queue.Message
	for _, d := range dead {
		i := slices.IndexFunc(q.entries, func(e *entry) bool { return e.m.ID == d.id })
		m := q.entries[i].m
		m.ID += "-redriven" // SQS and Kafka give it a new id too.
		again = append(again, m)
	}
	q.mu.Unlock()
	q.send(again...)
}

func (q *fakeQueue) count(call string) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.calls[call]
}

func (q *fakeQueue) letters() []deadLetter {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.dead)
}

// left is how many messages are neither acked nor dead-lettered.
func (q *fakeQueue) left() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for _, e := range q.entries {
		if !e.gone {
			n++
		}
	}
	return n
}

// entry finds a message by its id, the first one if there are several.
func (q *fakeQueue) entry(id string) entry {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range q.entries {
		if e.m.ID == id {
			return *e
		}
	}
	return entry{}
}

// bare is a source without traits, extensions and dead letters.
type bare struct{ queue.Source }

func (bare) Describe() queue.Traits { return queue.Traits{} }

func (s bare) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition == queue.DeadLettered {
		return false, queue.ErrNoDeadLetter
	}
	return s.Source.Settle(ctx, m, d)
}

// journal is the order in which things happened.
type journal struct {
	mu    sync.Mutex
	lines []string
}

func (j *journal) add(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lines = append(j.lines, fmt.Sprintf(format, args...))
}

func (j *journal) all() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.lines)
}

var errBroken = errors.New("broken by the test")
