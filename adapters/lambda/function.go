package onlambda

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/invocation"
	"github.com/claimonce/claimonce/queue"
)

const (
	leastTime = 9 * time.Second // A timeout of 10 s leaves a little less than that.
	// reserve lies between the end of the handlers' contexts and the timeout: 5 s for outcomes, 1 s for nacks, and
	// lastSecond for the flush.
	reserve    = 7 * time.Second
	lastSecond = time.Second
	flushTime  = 5 * time.Second
	// longestTime is Lambda's limit. It applies to a caller without a deadline.
	longestTime = 15 * time.Minute
)

var errLeftRunning = errors.New("onlambda: ending the process, because a handler, step, finder or call has outlived " +
	"its invocation and could take effect in a later one; make it return when its context ends, and leave no " +
	"goroutine behind")

// SQS returns a function for lambda.Start that handles the batches of an event source mapping. It makes no call.
// If a setting is wrong, each invocation fails and says why. It is safe for concurrent invocations.
//
// It answers EventBridge's default event for a schedule as [Sweep] does, so one function can serve both.
//
// Each flush is called before an invocation returns, in the given order. Its error fails the invocation.
//
//	onlambda.SQS(tel.Consumer(config), trail.Flush, meters.ForceFlush, traces.ForceFlush)
func SQS(cfg consumer.Config, flush ...func(context.Context) error) func(context.Context, json.RawMessage) error {
	return newFunction(cfg, flush).serve
}

// Sweep returns a function for lambda.Start that a schedule invokes, with any input. Run it every few minutes.
// It resolves or lists the records whose message is gone, and sends unsent messages.
//
// It stops before the timeout, and the next invocation goes on from there: see [consumer.Consumer.Sweep].
// A worker's death shows only in a scan, which begins every Reconciling.ScanEvery. The arguments are those of [SQS].
func Sweep(cfg consumer.Config, flush ...func(context.Context) error) func(context.Context, json.RawMessage) error {
	f := newFunction(cfg, flush)
	return func(ctx context.Context, event json.RawMessage) error {
		if bytes.Contains(event, []byte(`"receiptHandle"`)) { // After a success, Lambda would delete the messages.
			return fmt.Errorf("onlambda: %w: Sweep got messages of a queue; use onlambda.SQS", queue.ErrSetup)
		}
		return f.invoke(ctx, f.sweep)
	}
}

// A function holds what all invocations of a process share.
type function struct {
	source   adopter
	consumer *consumer.Consumer
	unfit    error // why no invocation can work
	flush    []func(context.Context) error
	metrics  metrics
	exit     func(why error)
}

func newFunction(cfg consumer.Config, flush []func(context.Context) error) *function {
	f := &function{flush: flush, metrics: newMetrics(&cfg), exit: func(why error) {
		fmt.Fprintln(os.Stderr, why)
		os.Exit(1) // A panic could be recovered.
	}}
	var ok bool
	if f.source, ok = cfg.Source.(adopter); !ok {
		f.unfit = fmt.Errorf("onlambda: %w: Source is %T; use sqs.Queue(url), or a wrapper that embeds it",
			queue.ErrSetup, cfg.Source)
		return f
	}
	if cfg.MaxHalfDone != 0 {
		f.unfit = fmt.Errorf("onlambda: %w: a function holds no messages between invocations, so it cannot limit "+
			"half-done operations; remove MaxHalfDone, or run the worker in a container", queue.ErrSetup)
		return f
	}
	cfg.Source = source{f.source, make(chan struct{}, atOnce)}
	f.consumer, f.unfit = consumer.New(cfg)
	return f
}

// invoke gives work its share of the time, and makes sure that nothing is left for Lambda to freeze.
func (f *function) invoke(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, longestTime)
	defer cancel()
	deadline, _ := ctx.Deadline()
	if left := time.Until(deadline); left < leastTime {
		return errors.Join(f.unfit, fmt.Errorf("onlambda: %w: the invocation has only %v, and needs %v to record "+
			"outcomes; raise the function's timeout to 30 s (at least 10 s), and the queue's visibility timeout to "+
			"six times that", queue.ErrSetup, left.Round(time.Second), reserve))
	}
	if f.unfit != nil {
		return f.unfit
	}
	working, stop := context.WithDeadline(ctx, deadline.Add(-reserve))
	defer stop()
	err := await(deadline.Add(-lastSecond), func() error { return work(working) })
	err = errors.Join(err, await(deadline.Add(-lastSecond/10), func() error { return f.flushAll(ctx, deadline) }))
	if errors.Is(err, errLeftRunning) {
		f.exit(err)
	}
	if left, ok := errors.AsType[*messagesLeft](err); ok && left.Error() == err.Error() {
		return left // Lambda reports the type of the outermost error.
	}
	return err
}

// await returns errLeftRunning if f has not returned by the deadline.
func await(deadline time.Time, f func() error) error {
	done, late := make(chan error, 1), time.NewTimer(time.Until(deadline))
	defer late.Stop()
	go func() { done <- guard.Err(f) }()
	select {
	case err := <-done:
		return err
	case <-late.C:
		return errLeftRunning
	}
}

func (f *function) flushAll(ctx context.Context, deadline time.Time) (errs error) {
	for i, flush := range f.flush {
		share := (time.Until(deadline) - lastSecond/5) / time.Duration(len(f.flush)-i) // One may hang.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(share, flushTime))
		if err := guard.Err(func() error { return flush(ctx) }); err != nil {
			errs = errors.Join(errs, fmt.Errorf("onlambda: flush %d of %d: %w", i+1, len(f.flush), err))
		}
		cancel()
	}
	return errs
}

func (f *function) sweep(ctx context.Context) error {
	ctx, report := invocation.Begin(ctx)
	err := f.consumer.Sweep(ctx)
	f.metrics.sweep(f.consumer.Health(), err)
	if report.LeftRunning {
		return errors.Join(errLeftRunning, err)
	}
	return err
}
