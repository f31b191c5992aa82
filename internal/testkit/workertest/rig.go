// Package workertest holds the rig and the fakes that the tests of consumer, internal/worker and proof/e2e share.
package workertest

import (
	"cmp"
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Operation is the name of the work in these tests.
const Operation = "pay"

// KeyOf returns the key of the operation with this id.
func KeyOf(id string) dedupe.Key { return dedupe.Key{Operation: Operation, ID: id} }

// Order is the payload of most messages.
type Order struct {
	Amount int `json:"amount"`
}

// A Rig is a queue, a store and a consumer between them. Its handler counts its runs. Make it in a synctest bubble.
//
//	r := workertest.NewRig(t)
//	r.Handle = workertest.Takes(time.Second)
//	r.Queue.Send(workertest.Message("k", `{"amount":1}`))
//	r.Work(time.Minute)
//	r.WantRuns("k", 1)
type Rig struct {
	T         *testing.T
	Operation string
	Queue     *Queue
	Store     *Store
	Config    consumer.Config
	Source    queue.Source // default: Queue

	// Open, if set, gives each worker its source and its store.
	Open func() (queue.Source, store.Store)

	Handle Handler

	Mu      sync.Mutex
	runs    map[string]int
	started []string
	Events  []consumer.Event
	running int
	MaxRun  int
	tallies map[*consumer.Consumer]*Tally
}

// NewRig returns a rig under AtLeastOnce, whose handler succeeds.
func NewRig(t *testing.T) *Rig {
	t.Helper()
	r := &Rig{
		T: t, Operation: Operation, Queue: NewQueue(30 * time.Second), Store: NewStore(), runs: map[string]int{},
	}
	r.tallies = map[*consumer.Consumer]*Tally{}
	r.Store.journal = r.Queue.Journal
	r.Config.Recovery = dedupe.AtLeastOnce()
	r.Config.Ledger.AttemptBound = 5 // The default would keep a failing operation going for hours.
	r.Handle = func(context.Context, *dedupe.Operation, Order) (string, error) { return "done", nil }
	return r
}

// Consumer builds a worker. All workers of a rig belong to one service.
func (r *Rig) Consumer() *consumer.Consumer {
	r.T.Helper()
	src, records := r.Source, store.Store(r.Store)
	switch {
	case r.Open != nil:
		src, records = r.Open()
	case src == nil:
		src = r.Queue
	}
	cfg := r.Config
	observe := cfg.Observe
	counted := &Tally{}
	cfg.Observe = func(ctx context.Context, e consumer.Event) {
		r.Mu.Lock()
		r.Events = append(r.Events, e)
		r.Mu.Unlock()
		counted.Observe(ctx, e)
		if observe != nil {
			observe(ctx, e)
		}
	}
	if reflect.ValueOf(cfg.Handler).IsZero() {
		cfg.Handler = consumer.JSON(r.Run)
	}
	w, err := New(r.Operation, src, records, cfg.Handler, cfg)
	if err != nil {
		r.T.Fatal(err)
	}
	r.Mu.Lock()
	defer r.Mu.Unlock()
	r.tallies[w] = counted
	return w
}

// New is [consumer.New] for a config that lacks its first four settings. It logs only if cfg has a logger.
func New(
	operation string, source queue.Source, records store.Store, h consumer.Handler, cfg consumer.Config,
) (*consumer.Consumer, error) {
	cfg.Operation = operation
	cfg.Source = source
	cfg.Store = records
	cfg.Handler = h
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return consumer.New(cfg)
}

// Run counts the run, and calls Handle.
func (r *Rig) Run(ctx context.Context, op *dedupe.Operation, o Order) (string, error) {
	defer r.count(op.Key().ID)()
	return r.Handle(ctx, op, o)
}

// Call makes f the handler, as a [consumer.Call] whose runs are counted.
func (r *Rig) Call(f func(ctx context.Context, key string, o Order) (string, error)) {
	r.Config.Handler = consumer.Call(func(ctx context.Context, key string, o Order) (string, error) {
		defer r.count(consumer.KeyFromContext(ctx).ID)()
		return f(ctx, key, o)
	})
}

// Job makes f the handler, as a [consumer.Job] whose runs are counted.
func (r *Rig) Job(f func(ctx context.Context, o Order) error) {
	r.Config.Handler = consumer.Job(func(ctx context.Context, o Order) error {
		defer r.count(consumer.KeyFromContext(ctx).ID)()
		return f(ctx, o)
	})
}

// count notes that a run begins.
func (r *Rig) count(id string) (end func()) {
	r.Mu.Lock()
	r.runs[id]++
	r.started = append(r.started, id)
	r.running++
	r.MaxRun = max(r.MaxRun, r.running)
	r.Mu.Unlock()
	r.Queue.Journal.Add("run %s", id)
	return func() {
		r.Mu.Lock()
		defer r.Mu.Unlock()
		r.running--
	}
}

// Ran returns how often the handler has run for an id.
func (r *Rig) Ran(id string) int {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	return r.runs[id]
}

// Order returns the ids of all runs, in the order of their starts.
func (r *Rig) Order() []string {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	return slices.Clone(r.started)
}

// Told returns the events of the message with this id.
func (r *Rig) Told(id string) []consumer.Event {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	var es []consumer.Event
	for _, e := range r.Events {
		if e.MessageID == id {
			es = append(es, e)
		}
	}
	return es
}

// First returns the first event of a message.
func (r *Rig) First(id string) consumer.Event {
	r.T.Helper()
	es := r.Told(id)
	if len(es) == 0 {
		r.T.Fatalf("message %s has no event; journal: %q", id, r.Queue.Journal.All())
	}
	return es[0]
}

// Worker is a running consumer.
type Worker struct {
	*consumer.Consumer
	*Tally // set by Rig.Start

	t      *testing.T
	Cancel context.CancelFunc
	Done   chan error
	ended  time.Time
}

// Start runs a new worker until [Worker.Stop].
func (r *Rig) Start() *Worker {
	r.T.Helper()
	w := StartWorker(r.T, r.Consumer())
	r.Mu.Lock()
	defer r.Mu.Unlock()
	w.Tally = r.tallies[w.Consumer]
	return w
}

// StartWorker runs c until [Worker.Stop].
func StartWorker(t *testing.T, c *consumer.Consumer) *Worker {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	w := &Worker{Consumer: c, t: t, Cancel: cancel, Done: make(chan error, 1)}
	go func() {
		err := w.Run(ctx)
		w.ended = time.Now()
		w.Done <- err
	}()
	return w
}

// Stop stops the worker, and returns how long that took.
func (w *Worker) Stop() time.Duration {
	w.t.Helper()
	asked := time.Now()
	w.Cancel()
	if err := <-w.Done; err != nil {
		w.t.Errorf("Run returned %v, want nil", err)
	}
	return w.ended.Sub(asked)
}

// Work runs one worker for a time.
func (r *Rig) Work(d time.Duration) {
	r.T.Helper()
	w := r.Start()
	Elapse(d)
	w.Stop()
}

// WantNoHandler checks that no handler ran.
func (r *Rig) WantNoHandler() {
	r.T.Helper()
	if ids := r.Order(); len(ids) != 0 {
		r.T.Errorf("handlers ran for %q, want none", ids)
	}
}

// WantNothingRan checks that no handler ran, and that the store got no call.
func (r *Rig) WantNothingRan() {
	r.T.Helper()
	r.WantNoHandler()
	if r.Store.Asked() != 0 {
		r.T.Errorf("%d calls to the store, want none", r.Store.Asked())
	}
}

// WantRuns checks how often the handler ran for an id.
func (r *Rig) WantRuns(id string, want int) {
	r.T.Helper()
	if got := r.Ran(id); got != want {
		r.T.Errorf("the handler ran %d times for %s, want %d", got, id, want)
	}
}

// WantState checks a record's state.
func (r *Rig) WantState(id string, want store.State) {
	r.T.Helper()
	if got := r.Store.Record(KeyOf(id)).State; got != want {
		r.T.Errorf("record %s is %s, want %s", id, got, want)
	}
}

// WantEmpty checks that every message was acked.
func (r *Rig) WantEmpty() {
	r.T.Helper()
	if n := r.Queue.Left(); n != 0 {
		r.T.Errorf("%d messages are left in the queue, want none", n)
	}
	if dead := r.Queue.Letters(); len(dead) != 0 {
		r.T.Errorf("dead letters: %+v, want none", dead)
	}
}

// WantDead checks that a message is a dead letter with this reason.
func (r *Rig) WantDead(id, reason string) DeadLetter {
	r.T.Helper()
	for _, d := range r.Queue.Letters() {
		if d.id == id {
			if d.Reason != reason {
				r.T.Errorf("dead letter %s has the reason %q, want %q", id, d.Reason, reason)
			}
			return d
		}
	}
	r.T.Errorf("message %s is no dead letter, want reason %q; journal: %q", id, reason, r.Queue.Journal.All())
	return DeadLetter{}
}
