// Package workertest provides the test harness and fakes shared by consumer, consumer/internal/worker and tests/e2e.
package workertest

import (
	"cmp"
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Operation is the default operation name in tests.
const Operation = "pay"

// KeyOf returns the operation key for the given ID.
func KeyOf(id string) dedupe.Key { return dedupe.Key{Operation: Operation, ID: id} }

// OrderPayload is the payload of most test messages.
type OrderPayload struct {
	Amount int `json:"amount"`
}

// A Harness connects a consumer to a fake queue and store, and counts handler runs. Create it in a synctest bubble.
//
//	r := workertest.NewHarness(t)
//	r.Handle = workertest.SlowHandler(time.Second)
//	r.Queue.Send(workertest.NewMessage("k", `{"amount":1}`))
//	r.RunWorkerFor(time.Minute)
//	r.WantRuns("k", 1)
type Harness struct {
	T         *testing.T
	Operation string
	Queue     *Queue
	Store     *Store
	Config    consumer.Config
	Source    queue.Source // default: Queue

	// Open, if set, is called to create the source and store for each worker.
	Open func() (queue.Source, store.Store)

	Handle Handler

	Mu            sync.Mutex
	runs          map[string]int
	startedKeys   []string
	Events        []consumer.Event
	running       int
	MaxConcurrent int
	counters      map[*consumer.Consumer]*EventCounter
}

// NewHarness returns a harness with AtLeastOnce recovery and a handler that always succeeds.
func NewHarness(t *testing.T) *Harness {
	t.Helper()
	h := &Harness{
		T: t, Operation: Operation, Queue: NewQueue(30 * time.Second), Store: NewStore(), runs: map[string]int{},
	}
	h.counters = map[*consumer.Consumer]*EventCounter{}
	h.Store.journal = h.Queue.Journal
	h.Config.Recovery = dedupe.AtLeastOnce()
	h.Config.Dedupe.MaxAttempts = 5 // With the default, a failing operation would be retried for hours.
	h.Handle = func(context.Context, *dedupe.Operation, OrderPayload) (string, error) { return "done", nil }
	return h
}

// NewConsumer creates a worker. All workers created by a harness act as replicas of the same service.
func (h *Harness) NewConsumer() *consumer.Consumer {
	h.T.Helper()
	src, records := h.Source, store.Store(h.Store)
	switch {
	case h.Open != nil:
		src, records = h.Open()
	case src == nil:
		src = h.Queue
	}
	cfg := h.Config
	observe := cfg.Observe
	counted := &EventCounter{}
	cfg.Observe = func(ctx context.Context, e consumer.Event) {
		h.Mu.Lock()
		h.Events = append(h.Events, e)
		h.Mu.Unlock()
		counted.Observe(ctx, e)
		if observe != nil {
			observe(ctx, e)
		}
	}
	if reflect.ValueOf(cfg.Handler).IsZero() {
		cfg.Handler = consumer.JSON(h.CountAndHandle)
	}
	w, err := NewConsumer(h.Operation, src, records, cfg.Handler, cfg)
	if err != nil {
		h.T.Fatal(err)
	}
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.counters[w] = counted
	return w
}

// NewConsumer sets the operation, source, store and handler in cfg and calls [consumer.New]. Logs are discarded unless
// cfg has a logger.
func NewConsumer(
	operation string, source queue.Source, records store.Store, h consumer.Handler, cfg consumer.Config,
) (*consumer.Consumer, error) {
	cfg.Operation = operation
	cfg.Source = source
	cfg.Store = records
	cfg.Handler = h
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return consumer.New(cfg)
}

// CountAndHandle records a handler run and calls h.Handle.
func (h *Harness) CountAndHandle(ctx context.Context, op *dedupe.Operation, o OrderPayload) (string, error) {
	defer h.countRun(op.Key().ID)()
	return h.Handle(ctx, op, o)
}

// SetCallHandler installs f as a [consumer.Call] handler and counts its runs.
func (h *Harness) SetCallHandler(f func(ctx context.Context, key string, o OrderPayload) (string, error)) {
	h.Config.Handler = consumer.Call(func(ctx context.Context, key string, o OrderPayload) (string, error) {
		defer h.countRun(consumer.KeyFromContext(ctx).ID)()
		return f(ctx, key, o)
	})
}

// SetJobHandler installs f as a [consumer.Job] handler and counts its runs.
func (h *Harness) SetJobHandler(f func(ctx context.Context, o OrderPayload) error) {
	h.Config.Handler = consumer.Job(func(ctx context.Context, o OrderPayload) error {
		defer h.countRun(consumer.KeyFromContext(ctx).ID)()
		return f(ctx, o)
	})
}

// countRun records the start of a handler run and returns a function that records its end.
func (h *Harness) countRun(id string) (end func()) {
	h.Mu.Lock()
	h.runs[id]++
	h.startedKeys = append(h.startedKeys, id)
	h.running++
	h.MaxConcurrent = max(h.MaxConcurrent, h.running)
	h.Mu.Unlock()
	h.Queue.Journal.Add("run %s", id)
	return func() {
		h.Mu.Lock()
		defer h.Mu.Unlock()
		h.running--
	}
}

// RunCount returns the number of times the handler has run for the given operation ID.
func (h *Harness) RunCount(id string) int {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.runs[id]
}

// IDsInRunOrder returns the operation ID of every handler run, in the order the runs started.
func (h *Harness) IDsInRunOrder() []string {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return slices.Clone(h.startedKeys)
}

// EventsFor returns the events emitted for the given message ID.
func (h *Harness) EventsFor(id string) []consumer.Event {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	var es []consumer.Event
	for _, e := range h.Events {
		if e.MessageID == id {
			es = append(es, e)
		}
	}
	return es
}

// FirstEvent returns the first event emitted for the given message ID, and fails the test if there is none.
func (h *Harness) FirstEvent(id string) consumer.Event {
	h.T.Helper()
	es := h.EventsFor(id)
	if len(es) == 0 {
		h.T.Fatalf("message %s has no event; journal: %q", id, h.Queue.Journal.All())
	}
	return es[0]
}

// RunningWorker is a running consumer.
type RunningWorker struct {
	*consumer.Consumer
	*EventCounter // set by Harness.StartWorker

	t       *testing.T
	Cancel  context.CancelFunc
	Done    chan error
	endedAt time.Time
}

// StartWorker creates a worker and runs it in the background until [RunningWorker.Stop] is called.
func (h *Harness) StartWorker() *RunningWorker {
	h.T.Helper()
	w := StartWorker(h.T, h.NewConsumer())
	h.Mu.Lock()
	defer h.Mu.Unlock()
	w.EventCounter = h.counters[w.Consumer]
	return w
}

// StartWorker runs c in the background until [RunningWorker.Stop] is called.
func StartWorker(t *testing.T, c *consumer.Consumer) *RunningWorker {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	w := &RunningWorker{Consumer: c, t: t, Cancel: cancel, Done: make(chan error, 1)}
	go func() {
		err := w.Run(ctx)
		w.endedAt = time.Now()
		w.Done <- err
	}()
	return w
}

// Stop shuts down the worker and returns how long the shutdown took.
func (w *RunningWorker) Stop() time.Duration {
	w.t.Helper()
	asked := time.Now()
	w.Cancel()
	if err := <-w.Done; err != nil {
		w.t.Errorf("Run returned %v, want nil", err)
	}
	return w.endedAt.Sub(asked)
}

// RunWorkerFor starts a worker, advances the fake clock by d, and stops the worker.
func (h *Harness) RunWorkerFor(d time.Duration) {
	h.T.Helper()
	w := h.StartWorker()
	AdvanceFakeTime(d)
	w.Stop()
}

// WantNoHandlerRuns checks that no handler ran.
func (h *Harness) WantNoHandlerRuns() {
	h.T.Helper()
	if ids := h.IDsInRunOrder(); len(ids) != 0 {
		h.T.Errorf("handlers ran for %q, want none", ids)
	}
}

// WantNoRunsOrStoreCalls checks that neither the handler nor the store was called.
func (h *Harness) WantNoRunsOrStoreCalls() {
	h.T.Helper()
	h.WantNoHandlerRuns()
	if h.Store.TotalCalls() != 0 {
		h.T.Errorf("%d calls to the store, want none", h.Store.TotalCalls())
	}
}

// WantRuns checks the number of times the handler ran for the given operation ID.
func (h *Harness) WantRuns(id string, want int) {
	h.T.Helper()
	if got := h.RunCount(id); got != want {
		h.T.Errorf("the handler ran %d times for %s, want %d", got, id, want)
	}
}

// WantState waits until all worker goroutines are blocked, then checks the state of a record.
func (h *Harness) WantState(id string, want store.State) {
	h.T.Helper()
	synctest.Wait()
	if got := h.Store.PeekRecord(KeyOf(id)).State; got != want {
		h.T.Errorf("record %s is %s, want %s", id, got, want)
	}
}

// WantQueueEmpty checks that every message was acked.
func (h *Harness) WantQueueEmpty() {
	h.T.Helper()
	if n := h.Queue.UnsettledCount(); n != 0 {
		h.T.Errorf("%d messages are left in the queue, want none", n)
	}
	if dead := h.Queue.DeadLetters(); len(dead) != 0 {
		h.T.Errorf("dead letters: %+v, want none", dead)
	}
}

// WantDeadLetter checks that a message was dead-lettered with the given reason.
func (h *Harness) WantDeadLetter(id, reason string) DeadLetter {
	h.T.Helper()
	for _, d := range h.Queue.DeadLetters() {
		if d.id == id {
			if d.Reason != reason {
				h.T.Errorf("dead letter %s has reason %q, want %q", id, d.Reason, reason)
			}
			return d
		}
	}
	h.T.Errorf("message %s was not dead-lettered, want reason %q; journal: %q", id, reason, h.Queue.Journal.All())
	return DeadLetter{}
}
