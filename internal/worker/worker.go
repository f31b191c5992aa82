package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
)

// A Worker runs the messages of one source through a [Processor]. Its methods are safe for concurrent use.
//
// Invariants:
//
//   - A delivery is in held and in the scheduler from holdLocked until releaseLocked. It is released once.
//   - Only the head of a lane runs. It leaves the lane to the next delivery when the source has answered for it.
//     Only the ack of a group's message on a shared queue is not waited for: see leaveLaneLocked.
//   - Only a job acks or dead-letters a message. By itself the worker nacks or abandons, so it never loses a message.
//   - While the circuit has a reason, no receive begins and no job starts.
//   - Whatever may let a job start is followed by actLocked, at once or through the monitor. Otherwise a slot would
//     stay free although a delivery is ready.
//   - No call to the source, the store or the application is made under mu, not even to the logger: see logLater.
//     So a call that hangs holds up only its own goroutine.
//
// The holder of mu may take runningHandler.mu, and may call [Job].KeyAttr. Neither may take mu in turn.
type Worker struct {
	// These do not change once Run or Handle has begun.
	source    safeSource
	processor Processor
	cfg       Config
	log       *slog.Logger
	oneBatch  bool // It serves one call of Handle, so it receives nothing and cannot hold a message for long.

	// These synchronise themselves.
	used          atomic.Bool    // Run was called.
	storeAnswered atomic.Bool    // at least once
	room          chan struct{}  // holds a token if there may be more room than before
	unsettled     sync.WaitGroup // counts the deliveries; the drain waits for them first
	background    sync.WaitGroup // counts the goroutines outside the pool; the drain waits for them last

	// mu guards this block.
	mu      sync.Mutex
	held    []*Delivery     // in no order
	order   order           // Which delivery of each lane is next?
	flow    *flow.Scheduler // Which lane is next, and how many deliveries may be held? begin sets it.
	circuit circuit         // May anything start?
	pool    pool
	monitor monitor
	outages
	progress

	// begin sets the rest, before any delivery exists.
	stages
	startedAt     time.Time
	traits        queue.Traits  // Health may run before begin, so it reads them under mu.
	visibility    time.Duration // 0 if the source has no visibility timeout
	storeTimeout  sharedTimeout
	settleTimeout sharedTimeout
}

const (
	// checkTimeout ends a check whose connection has died in silence.
	checkTimeout = 2 * time.Minute
	// settleCallTimeout does the same for an ack, a nack or a dead letter.
	settleCallTimeout = 30 * time.Second
	// shortestVisibility keeps a message's extensions to four a second.
	shortestVisibility = 750 * time.Millisecond
)

// New builds a worker. Its error names every wrong setting.
func New(source queue.Source, p Processor, cfg Config) (*Worker, error) {
	cfg = cfg.withDefaults()
	problems := cfg.problems()
	problems.If(source == nil, "the source is nil")
	problems.If(p == nil, "the processor is nil")
	if len(problems) > 0 {
		return nil, errors.Join(problems...)
	}
	w := &Worker{source: safeSource{source}, processor: p, cfg: cfg, log: cfg.Logger, room: make(chan struct{}, 1)}
	w.pool.work.L = &w.mu
	w.operations = map[string]*operationFailures{}
	w.expectedBack = map[flow.Class]time.Time{}
	return w, nil
}

// Config returns the settings with their defaults filled in.
func (w *Worker) Config() Config { return w.cfg }

// Run receives and runs messages until ctx ends. Then it drains and closes the source. Call it once.
// It fails only if the set-up cannot work or the source cannot be closed.
func (w *Worker) Run(ctx context.Context) error {
	if w.used.Swap(true) {
		return errors.New("this worker's Run was called before; build a new one")
	}
	var stopped time.Time
	err := w.check(ctx)
	if err == nil {
		w.begin(ctx)
		if ctx.Err() == nil {
			w.processor.Start(ctx)
		}
		w.receive(ctx)
		stopped = time.Now()
		w.drainAndLog()
	}
	closeBy := latest(stopped.Add(stopTime), time.Now().Add(leastCloseTime))
	closing, cancel := context.WithDeadline(context.WithoutCancel(ctx), closeBy)
	defer cancel()
	if closeErr := w.source.close(closing); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("closing the source: %w", closeErr))
	}
	return err
}

// Go runs f in the background. f must return when stop ends, because the drain waits for it.
// Only [Processor.Start], a running job or another such f may call Go.
func (w *Worker) Go(f func(stop context.Context)) { w.background.Go(func() { f(w.stop) }) }

// check waits out passing failures, so that a deploy survives a bad moment of the broker or the store.
func (w *Worker) check(ctx context.Context) error {
	backoff := brokerBackoff()
	for {
		err := w.checkOnce(ctx)
		if err == nil || errors.Is(err, queue.ErrSetup) {
			return err
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // A stop during the wait is a clean end.
		}
		wait := backoff.Next()
		w.receiveFailed(err)
		w.log.ErrorContext(ctx, "the set-up cannot be checked; trying again", "err", err, "in", wait)
		retry.Sleep(ctx, wait)
	}
}

func (w *Worker) checkOnce(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	w.checking(func() { err = w.processor.Check(ctx) })
	return err
}

// begin makes the worker ready for deliveries. It comes after the check, because only then does a source know its
// traits.
func (w *Worker) begin(stop context.Context) {
	traits := w.source.inner.Describe()
	if traits.Visibility > 0 {
		w.visibility = max(traits.Visibility, shortestVisibility)
	}
	w.stages = newStages(stop)
	w.startedAt = time.Now()
	w.storeTimeout = sharedTimeout{parent: w.work, limit: w.cfg.StoreTimeout}
	w.settleTimeout = sharedTimeout{parent: context.WithoutCancel(stop), limit: settleCallTimeout}
	w.locked(func() {
		w.traits = traits
		w.flow = w.newScheduler(traits)
		w.health.Receiving = true
		w.progressAt = time.Now()
	})
	w.background.Go(func() {
		<-w.stopped
		w.locked(func() { w.blockLocked(stopping, true) })
	})
}

func (w *Worker) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// logLater is for callers that hold mu. The application's logger may be slow, panic or call Health.
func (w *Worker) logLater(level slog.Level, text string, args ...any) {
	w.background.Go(func() { _ = guard.Call(func() { w.log.Log(w.work, level, text, args...) }) })
}

// Config holds the settings of a [Worker]. A zero value means the default.
type Config struct {
	// Workers is how many jobs run at a time. Default 16.
	Workers int
	// MaxHalfDone is how many refused, half-done operations may wait before no other starts. Default: no limit.
	MaxHalfDone int
	// WorkersOf is how many jobs of an operation run at a time. Default: Workers.
	WorkersOf map[string]int
	// SeveralTenants and SeveralOperations say how the classes of deliveries can differ.
	SeveralTenants, SeveralOperations bool
	// Drain is how long handlers may go on after a stop, before their contexts end. Default [DefaultDrain].
	Drain time.Duration
	// Grace is how long jobs may then take to record what happened. Default 5 s.
	Grace time.Duration
	// StoreTimeout limits calls made with [Delivery.StoreContext]. Default 1 min.
	StoreTimeout time.Duration
	// Backoff delays a message whose dead letter could not be written. The default doubles from 1 s to 10 min.
	Backoff away.Backoff
	// Logger gets failures and the progress of a stop. Default: none.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	c.Workers = cmp.Or(c.Workers, 16)
	c.Drain = cmp.Or(c.Drain, DefaultDrain)
	c.Grace = cmp.Or(c.Grace, 5*time.Second)
	c.StoreTimeout = cmp.Or(c.StoreTimeout, time.Minute)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Backoff = cmp.Or(c.Backoff, away.Backoff{First: time.Second, Max: 10 * time.Minute})
	return c
}

func (c Config) problems() (p setting.Problems) {
	const maxWorkers = 100_000
	p.If(c.Workers < 0, "Workers is %d; it must be positive (0 means the default)", c.Workers)
	p.If(c.Workers > maxWorkers, "Workers is %d; it must be at most %d: start more processes", c.Workers, maxWorkers)
	p.If(c.MaxHalfDone < 0, "MaxHalfDone is %d; it must be positive (0 means no limit)", c.MaxHalfDone)
	p.Duration("Drain", c.Drain)
	p.Duration("Grace", c.Grace)
	p.Duration("StoreTimeout", c.StoreTimeout)
	return p
}

// Handle runs and settles one batch that the caller has received from source. It differs from [Worker.Run] as follows:
//
//   - It neither receives from the source nor closes it. It calls only the processor's Accept method.
//   - It does not wait for a store or provider that is down. It nacks the message for 15 s to an hour, so that
//     five receives outlast an outage of an hour, and a hundred one of a day.
//   - When ctx ends, the handlers' contexts end at once. If ctx has a deadline, the stop comes Drain before that, or
//     after two thirds of the time if that is later.
//
// No goroutine outlives the call, unless a handler, store or source still hangs after ctx has ended and Grace is over.
// After an error, no message was touched.
func Handle(ctx context.Context, source queue.Source, p Processor, cfg Config, messages []*queue.Message) error {
	if i := slices.Index(messages, nil); i >= 0 {
		return fmt.Errorf("message %d of the batch is nil", i)
	}
	w, err := New(source, p, cfg)
	if err != nil {
		return err
	}
	w.oneBatch = true
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	starting := ctx
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		lastThird := time.Until(deadline) / 3
		starting, cancel = context.WithDeadline(ctx, deadline.Add(-min(w.cfg.Drain, lastThird)))
		defer cancel()
	}
	w.begin(starting)
	w.accept(messages, 0)
	w.background.Go(func() {
		w.unsettled.Wait()
		stop()
	})
	<-ctx.Done()
	w.drain(0, retry.BatchSettleTime)
	return nil
}
