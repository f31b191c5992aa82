package consumertest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptrace"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// This file simulates one worker process that a test can crash. It intercepts each write to the store, and each step (a
// handler's call to a provider). These are the fault points. EveryCrash reruns a test once for each point, and injects
// a crash or an outage there.

// A crashableWorker is a consumer for one delivery or one lookup. It is also that consumer's source, store and log.
type crashableWorker struct {
	store.Store

	w             *Worker
	cfg           consumer.Config
	consumer      *consumer.Consumer
	outcome       *Outcome
	settlement    queue.Settlement
	keyAttributes []string // from which the consumer reads keys
	crashed       atomic.Bool

	operation    atomic.Pointer[string] // of the last write; a claim comes before every step
	httpRequests atomic.Int64           // HTTP requests with the handler's context, or with one that is derived from it
	handlerBug   atomic.Pointer[error]  // of the handler; it fails the test
}

func (w *Worker) startCrashableWorker(
	cfg consumer.Config, records store.Store, o *Outcome,
) (p *crashableWorker, err error) {
	p = &crashableWorker{Store: records, w: w, outcome: o}
	// The config is the program's own, so replace or drop the parts that may point at production.
	cfg.Source = settlementRecordingStub{&p.settlement, &p.keyAttributes}
	cfg.Store = p
	cfg.Logger = slog.New(slog.NewTextHandler(p, nil))
	cfg.Dedupe.Sender = outbox.SendFunc(p.captureOutboxMessages)
	cfg.Dedupe.Results = nil
	cfg.TenantLimiter = nil
	p.cfg = cfg
	if observe := cfg.Observe; observe != nil {
		cfg.Observe = func(ctx context.Context, e consumer.Event) {
			if !p.crashed.Load() {
				observe(ctx, e)
			}
		}
	}
	p.consumer, err = consumer.New(cfg)
	return p, err
}

func (w *crashableWorker) deliver(ctx context.Context, m queue.Message) (e consumer.Event, _ error) {
	m.Body = bytes.Clone(m.Body)
	m.Attributes = slices.Clone(m.Attributes)
	batch, err := w.consumer.HandleBatch(countRequests(ctx, &w.httpRequests), []*queue.Message{&m})
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return e, err
	}
	if bug := w.handlerBug.Load(); bug != nil {
		return e, *bug
	}
	if e = batch.Events[0]; errors.Is(e.Err, store.ErrMisconfigured) {
		return e, e.Err
	}
	return e, nil
}

// CompareAndSwap crashes the process before or after the write, if that is the test's point.
func (w *crashableWorker) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	ctx = contextWithoutHTTPTrace{ctx} // Otherwise a request to DynamoDB would count as one of the handler's.
	w.operation.Store(&key.Operation)
	old, err := w.Load(context.WithoutCancel(ctx), key) // A write passes its points even if its context has ended.
	if err != nil {
		return store.Record{}, err
	}
	before, after := faultPointsAroundWrite(old, next)
	w.maybeCrash(before)
	current, err := w.Store.CompareAndSwap(ctx, key, expect, next)
	w.maybeCrash(after)
	return current, err
}

// maybeCrash ends the goroutine of a process that has crashed.
// An error would not do, because the handler could act on it.
// A frozen goroutine would keep the handler's locks, which a real crash frees.
func (w *crashableWorker) maybeCrash(where string) {
	if w.crashed.Load() || w.shouldInject(faultPoint{fault: faultCrash, location: where}) {
		w.crashed.Store(true)
		runtime.Goexit()
	}
}

// shouldInject reports whether the test's fault strikes at a point.
// The process of checkLookupFalsePositive has its own store, and no points.
func (w *crashableWorker) shouldInject(at faultPoint) bool {
	return !w.crashed.Load() && w.Store == w.w.records && w.w.faults.shouldInject(at, w.w.messageCount)
}

func (w *crashableWorker) captureOutboxMessages(_ context.Context, d store.OutboxBatch) error {
	for _, m := range d.Messages {
		if !slices.ContainsFunc(w.outcome.Sent, func(sent store.OutboxMessage) bool { return sent.ID == m.ID }) {
			w.outcome.Sent = append(w.outcome.Sent, m)
		}
	}
	return nil
}

// Write passes the log on to the test. A process that has crashed says nothing more.
func (w *crashableWorker) Write(line []byte) (int, error) {
	if w.crashed.Load() || w.w.t.Context().Err() != nil {
		return len(line), nil //nolint:nilerr // The test is over, so the line is dropped.
	}
	return w.w.t.Output().Write(line)
}

// A settlementRecordingStub only notes how a delivery ends, because the Worker hands each message over itself.
type settlementRecordingStub struct {
	settlement    *queue.Settlement
	keyAttributes *[]string
}

func (s settlementRecordingStub) Describe() queue.Capabilities {
	return queue.Capabilities{
		Name: "consumertest", UniqueIDs: true,
		Inherit: func(c queue.ConsumerSettings) { *s.keyAttributes = c.KeyAttributes },
	}
}

func (settlementRecordingStub) Extend(context.Context, *queue.Message) error { return nil }

func (settlementRecordingStub) Close(context.Context) error { return nil }

func (settlementRecordingStub) Receive(context.Context, int) ([]*queue.Message, error) {
	return nil, errors.ErrUnsupported
}

func (s settlementRecordingStub) Settle(
	_ context.Context, _ *queue.Message, d queue.Settlement,
) (moved bool, _ error) {
	*s.settlement = d
	return false, nil
}

// maxPointsPerStep limits the points of one kind in one step, because a step may poll.
const maxPointsPerStep = 8

var (
	errOutage  = errors.New("consumertest: injected in place of the step, so your client was not tested")
	errCrashed = errors.New("consumertest: the worker has crashed")
)

var _ engine.TestStepInterceptor = (*crashableWorker)(nil)

// WatchStep checks the context of a step's requests, and adds the points that lie inside the step.
func (w *crashableWorker) WatchStep(ctx context.Context, step string) (_ context.Context, after func(), _ error) {
	ctx, checkRequests := w.watchRequests(ctx, step)
	if w.w.faults == nil {
		return ctx, checkRequests, nil
	}
	if w.shouldInject(faultPoint{fault: faultUnavailable, location: "in step " + step}) {
		return nil, nil, dedupe.Unavailable(errOutage)
	}
	s := &faultInjectingContext{process: w, step: step, returned: make(chan struct{}), attemptEnded: ctx.Done()}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotFirstResponseByte: s.onFirstResponseByte})
	s.Context, s.cancel = context.WithCancelCause(ctx)
	return s, func() {
		close(s.returned)
		checkRequests()
		w.maybeCrash("in step " + step + " after its request")
	}, nil
}

// A faultInjectingContext finds the points between two effects of one step. The step's function is the user's own code,
// so it shows its progress only when it gets an HTTP response, or checks its context.
//
// Both can happen on a library's goroutine, which must not be ended. So a crash here cancels the context, to keep the
// step from its next effect. The handler's goroutine ends when the step's function returns.
type faultInjectingContext struct {
	context.Context //nolint:containedctx // It is a context.

	process      *crashableWorker
	step         string
	cancel       context.CancelCauseFunc
	returned     chan struct{} // closed when the step's function has returned
	attemptEnded <-chan struct{}

	responses, checks atomic.Int32
	firstDone         sync.Once
}

// onFirstResponseByte loses the response to a request that the provider has executed.
func (c *faultInjectingContext) onFirstResponseByte() {
	if !c.maybeCrash("before HTTP response %d", &c.responses) {
		return
	}
	// Hold the response back. Otherwise net/http would choose by chance between the response and the cancellation.
	select {
	case <-c.returned:
	case <-c.attemptEnded:
	}
}

// Err is how a fake checks its context.
func (c *faultInjectingContext) Err() error {
	c.onContextCheck()
	return c.Context.Err()
}

// Done is how a database's driver checks its context. Only the first call is a point. Later ones may come from the
// background while a request is on its way, and that request would then arrive after the lookup.
func (c *faultInjectingContext) Done() <-chan struct{} {
	c.firstDone.Do(c.onContextCheck)
	return c.Context.Done()
}

func (c *faultInjectingContext) onContextCheck() {
	c.maybeCrash("at check %d of its context", &c.checks)
}

// maybeCrash passes the next point of one kind, and reports whether the process has crashed there. These points depend
// on the user's libraries, so a rerun may miss one (nondeterministic).
func (c *faultInjectingContext) maybeCrash(format string, passed *atomic.Int32) bool {
	select {
	case <-c.returned:
		return false
	default:
	}
	n := passed.Add(1)
	where := "in step " + c.step + " " + fmt.Sprintf(format, n)
	if n > maxPointsPerStep || !c.process.shouldInject(faultPoint{
		fault: faultCrash, location: where, nondeterministic: true,
	}) {
		return false
	}
	c.process.crashed.Store(true)
	c.cancel(errCrashed)
	return true
}

// The code below finds a step whose function uses the handler's context in place of its own. Only the step's context
// blocks an HTTP client's automatic retry, which could pay twice. No crash shows that, because a fake provider gives
// the client no reason to retry.

// countRequests counts the HTTP requests that leave with the returned context, or with one that is derived from it.
func countRequests(ctx context.Context, count *atomic.Int64) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { count.Add(1) },
	})
}

// watchRequests returns the step's context, and a function that judges the step's requests after it has returned.
func (w *crashableWorker) watchRequests(ctx context.Context, step string) (_ context.Context, check func()) {
	operation := *w.operation.Load()
	if !engine.RecoveryPolicyOf(recoveryOf(operation, w.cfg)).BlocksHTTPRetries(operation, step) {
		return ctx, func() {}
	}
	var own atomic.Int64
	before := w.httpRequests.Load()
	return countRequests(ctx, &own), func() {
		// The handler's count includes the step's requests. It is read first, because it is raised last.
		all := w.httpRequests.Load() - before
		// Requests that the handler has marked as read-only cannot pay, so they are excused.
		readOnly := int64(httpretryguard.FromContext(ctx).Counts().ReadOnly)
		if own.Load() == 0 && all > readOnly {
			w.handlerBug.Store(new(fmt.Errorf("the step %s made its HTTP request with the handler's context, "+
				"so it cannot stop a retry that pays twice; use the context that the step's function gets", step)))
		}
	}
}
