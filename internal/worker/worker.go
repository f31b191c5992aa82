package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// A Worker runs the messages of one source through a [Processor]. Its methods are safe for concurrent use.
type Worker struct {
	source    safeSource
	processor Processor
	cfg       Config
	log       *slog.Logger
	finite    bool // It serves one call of Handle.
	startedAt time.Time
	used      atomic.Bool

	storeAnswered atomic.Bool // at least once

	room       chan struct{} // holds a token if there may be more room than before
	unsettled  sync.WaitGroup
	background sync.WaitGroup

	// mu guards this block. No call to the source, the store or the application is made under it.
	mu      sync.Mutex
	held    []*Delivery
	order   order           // Which delivery of each lane is next?
	flow    *flow.Scheduler // Which lane is next, and how many deliveries may be held? begin sets it.
	circuit circuit         // May anything start?
	pool    pool
	monitor monitor
	troubles
	progress

	// begin sets the rest.
	stages
	traits        queue.Traits
	visibility    time.Duration // 0 if the source has no visibility timeout
	storeTimeout  sharedTimeout
	settleTimeout sharedTimeout
}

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
	w.operations = map[string]*operationTroubles{}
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

// checkTimeout ends a check whose connection has died in silence.
const checkTimeout = 2 * time.Minute

func (w *Worker) checkOnce(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	w.checking(func() { err = w.processor.Check(ctx) })
	return err
}

func (w *Worker) begin(stop context.Context) {
	traits := w.source.inner.Describe()
	if traits.Visibility > 0 {
		w.visibility = max(traits.Visibility, 750*time.Millisecond) // at most four extensions a second
	}
	w.stages, w.startedAt = newStages(stop), time.Now()
	w.storeTimeout = sharedTimeout{parent: w.work, limit: w.cfg.StoreTimeout}
	w.settleTimeout = sharedTimeout{parent: context.WithoutCancel(stop), limit: 30 * time.Second}
	w.locked(func() {
		w.traits, w.flow = traits, w.newScheduler(traits)
		w.health.Receiving, w.movedAt = true, time.Now()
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
