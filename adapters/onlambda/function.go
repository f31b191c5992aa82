package onlambda

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/stdext/detachedctx"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
	"github.com/claimonce/claimonce/queue"
)

// An invocation ends in stages, so that each of our own calls returns in time, whichever service is silent:
//
//	7.0 s before the timeout   the contexts of handlers and lookup functions end
//	2.0 s                      calls to the store, the sender and the blob store end
//	1.2 s                      calls to the queue end
//	1.0 s                      the function stops waiting, and flushes
//	0.1 s                      it stops waiting for the flush
const (
	handlerMargin  = 7 * time.Second
	storeMargin    = 2 * time.Second
	settleTimeout  = detachedctx.BatchSettleTimeout // after the store's calls
	flushMargin    = time.Second
	responseMargin = 100 * time.Millisecond

	minInvocationTime = 9 * time.Second // A timeout of 10 s leaves a little less than that.
	flushTimeout      = 5 * time.Second
	// maxInvocationTime is Lambda's limit. It applies to a caller without a deadline.
	maxInvocationTime = 15 * time.Minute
)

var errInvocationTimeout = errors.New("onlambda: the invocation's time is over, " +
	"and a call has ignored the end of its context")

// vpcAdvice is for a service that does not respond.
const vpcAdvice = "a function in a VPC needs a NAT gateway, or an endpoint for SQS, DynamoDB and each other service " +
	"that it calls"

// SQS returns a function for lambda.Start that handles the batches of an event source mapping. If a setting is wrong,
// each invocation fails and says why. The function is safe for concurrent invocations.
//
// Lambda freezes the process between invocations, so pass a flush for each buffer of metrics, traces or audit entries.
// They run in order at the end of each invocation, and an error fails it.
//
//	onlambda.SQS(tel.InstrumentConsumer(cfg), trail.Flush, meters.ForceFlush, traces.ForceFlush)
//
// For the default event of an EventBridge schedule, it does the work of [Reconcile], so one function can serve both.
func SQS(cfg consumer.Config, flush ...func(context.Context) error) func(context.Context, json.RawMessage) error {
	return newLambdaHandler(cfg, flush).serve
}

// Reconcile returns a function for lambda.Start that a schedule should invoke every few minutes, with any input. The
// arguments are those of [SQS].
//
// It finds the unfinished operations whose message is gone, and looks them up or marks them as needing attention. It
// also sends unsent outbox messages. If its time runs out, the next invocation goes on from there. See
// [consumer.Consumer.Reconcile].
func Reconcile(cfg consumer.Config, flush ...func(context.Context) error) func(context.Context, json.RawMessage) error {
	f := newLambdaHandler(cfg, flush)
	return func(ctx context.Context, event json.RawMessage) error {
		if bytes.Contains(event, []byte(`"receiptHandle"`)) { // After a success, Lambda would delete the messages.
			return fmt.Errorf("onlambda: %w: Reconcile got messages of a queue; use onlambda.SQS",
				queue.ErrMisconfigured)
		}
		return f.runInvocation(ctx, f.reconcile)
	}
}

// A lambdaHandler holds what all invocations of a process share. Only leakGuard changes after newLambdaHandler.
//
// Invariants:
//
//   - An invocation succeeds only if each of its messages is acked or dead-lettered, because Lambda then deletes them.
//   - An invocation returns before its timeout, whichever call hangs.
//   - Nothing of an invocation is left for Lambda to freeze. If something still runs, the process ends instead.
type lambdaHandler struct {
	source     lambdaCapableSource
	consumer   *consumer.Consumer
	configErr  error // why no invocation can work
	flushFuncs []func(context.Context) error
	metrics    cloudWatchEmitter
	leakGuard  leakedHandlerGuard
}

func newLambdaHandler(cfg consumer.Config, flush []func(context.Context) error) *lambdaHandler {
	f := &lambdaHandler{
		flushFuncs: flush, metrics: newCloudWatchEmitter(&cfg), leakGuard: leakedHandlerGuard{exit: exitNow},
	}
	adopts, ok := cfg.Source.(lambdaCapableSource)
	if !ok {
		f.configErr = fmt.Errorf("onlambda: %w: Source is %T; use sqs.Queue(url), "+
			"or a wrapper that embeds *sqs.Source in place of queue.Source", queue.ErrMisconfigured, cfg.Source)
		return f
	}
	if cfg.MaxPartial != 0 {
		f.configErr = fmt.Errorf("onlambda: %w: a function holds no messages between invocations, so it cannot limit "+
			"partially completed operations; remove MaxPartial, or run the worker in a container",
			queue.ErrMisconfigured)
		return f
	}
	f.source = adopts
	cfg.Source = invocationDeadlineSource{f.source, make(chan struct{}, maxConcurrentCalls)}
	observe := cfg.Reconciler.Observe
	cfg.Reconciler.Observe = func(ctx context.Context, e reconcile.Event) {
		f.metrics.emitLateScan(e)
		if observe != nil {
			observe(ctx, e)
		}
	}
	f.consumer, f.configErr = consumer.New(cfg)
	return f
}

// An invocationFunc is what one invocation does. leftRunning names a call that has outlived it, or is "".
type invocationFunc func(context.Context) (leftRunning string, _ error)

// runInvocation gives an invocationFunc its share of the time,
// and makes sure that nothing is left for Lambda to freeze.
func (h *lambdaHandler) runInvocation(ctx context.Context, do invocationFunc) error {
	ctx, cancel := context.WithTimeout(ctx, maxInvocationTime)
	defer cancel()
	deadline, _ := ctx.Deadline()
	if left := time.Until(deadline); left < minInvocationTime {
		return errors.Join(h.configErr, fmt.Errorf("onlambda: %w: the invocation has only %v, and needs %v to record "+
			"outcomes; raise the function's timeout to 30 s, and the visibility timeout to "+
			"six times that", queue.ErrMisconfigured, left.Round(time.Second), handlerMargin))
	}
	if h.configErr != nil {
		return h.configErr
	}
	// ctx lasts for the whole invocation. working ends earlier, to stop the handlers. It carries a later, hard deadline
	// for the calls that store their outcomes.
	working, stop := context.WithDeadline(ctx, deadline.Add(-handlerMargin))
	defer stop()
	working = detachedctx.WithHardDeadline(working, deadline.Add(-storeMargin))

	h.leakGuard.beginInvocation()
	var reported string
	err := runWithDeadline(deadline.Add(-flushMargin), func() (err error) {
		reported, err = do(working)
		return err
	})
	leftRunning := "a callback, or a call to the store or the source,"
	if !errors.Is(err, errInvocationTimeout) { // Otherwise the work still runs, and may yet write to reported.
		leftRunning = reported
	}
	flushErr := runWithDeadline(deadline.Add(-responseMargin), func() error { return h.flushAll(ctx, deadline) })
	if errors.Is(flushErr, errInvocationTimeout) {
		leftRunning = cmp.Or(leftRunning, "a flush")
	}
	err = errors.Join(err, flushErr, h.leakGuard.endInvocation(leftRunning))
	if left, ok := errors.AsType[*messagesLeft](err); ok && left.Error() == err.Error() {
		return left // Lambda reports the type of the outermost error.
	}
	return err
}

// runWithDeadline returns errInvocationTimeout if f has not returned by the deadline.
func runWithDeadline(deadline time.Time, f func() error) error {
	done := make(chan error, 1)
	late := time.NewTimer(time.Until(deadline))
	defer late.Stop()
	go func() { done <- safecall.RunErrInGoroutine(f) }()
	select {
	case err := <-done:
		return err
	case <-late.C:
		return errInvocationTimeout
	}
}

// flushAll gives each flush an equal share of the remaining time, and goes on after an error.
func (h *lambdaHandler) flushAll(ctx context.Context, deadline time.Time) (errs error) {
	for i, flush := range h.flushFuncs {
		share := (time.Until(deadline) - 2*responseMargin) / time.Duration(len(h.flushFuncs)-i) // One may hang.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(share, flushTimeout))
		if err := safecall.RunErrInGoroutine(func() error { return flush(ctx) }); err != nil {
			errs = errors.Join(errs, fmt.Errorf("onlambda: flush %d of %d: %w", i+1, len(h.flushFuncs), err))
		}
		cancel()
	}
	return errs
}

// reconcile is the [invocationFunc] of an invocation by a schedule.
func (h *lambdaHandler) reconcile(ctx context.Context) (leftRunning string, _ error) {
	err := h.consumer.Reconcile(ctx)
	health := h.consumer.Health()
	h.metrics.emitReconcileRun(health, err)
	for _, operation := range slices.Sorted(maps.Keys(health.Operations)) {
		if health.Operations[operation].Backlog.HungLookups > 0 {
			return "a lookup function of " + operation, withVPCAdvice(err)
		}
	}
	return "", withVPCAdvice(err)
}

// withVPCAdvice says what to check if err is that of a service that has not responded.
func withVPCAdvice(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("%w; the service did not respond: %s", err, vpcAdvice)
}

// idleExitDelay lets the runtime send the last invocation's response before an idle process ends.
const idleExitDelay = time.Second

// A leakedHandlerGuard ends the process if an invocation has left something running.
//
// Ordinary Lambda gives a process one invocation at a time, and freezes it in between. A frozen handler loses its
// lease, and could pay after its operation has run again. So an invocation that is alone ends the process at once.
//
// Lambda Managed Instances run several invocations in a process, and never freeze it. An exit would cut the others off
// between an effect and its record. There the handler keeps its lease, as in a container, until the process is idle.
// https://docs.aws.amazon.com/lambda/latest/dg/lambda-managed-instances-execution-environment.html
type leakedHandlerGuard struct {
	exit func(why error)

	mu          sync.Mutex // It is held during the exit, so that no invocation begins.
	invocations int        // running now
	exitReason  error      // why the process must end as soon as it is idle, or nil
}

func exitNow(why error) {
	fmt.Fprintln(os.Stderr, why)
	os.Exit(1) // A panic could be recovered.
}

func (g *leakedHandlerGuard) beginInvocation() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.invocations++
}

// endInvocation ends an invocation. leftRunning names what has outlived it, or is "".
// It returns an error only in tests, whose exit function does not end the process.
func (g *leakedHandlerGuard) endInvocation(leftRunning string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.invocations--
	if leftRunning != "" && g.exitReason == nil {
		why := fmt.Errorf("onlambda: ending the process, because %s has outlived its invocation and could take "+
			"effect in a later one; make it return when its context ends, and leave no goroutine behind", leftRunning)
		if g.invocations == 0 {
			g.exit(why)
			return why
		}
		g.exitReason = why
	}
	if g.exitReason != nil && g.invocations == 0 {
		time.AfterFunc(idleExitDelay, g.exitIfIdle)
	}
	return nil
}

func (g *leakedHandlerGuard) exitIfIdle() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.exitReason != nil && g.invocations == 0 {
		g.exit(g.exitReason)
		g.exitReason = nil
	}
}
