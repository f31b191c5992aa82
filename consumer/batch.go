package consumer

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/invocation"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
)

// defaultBatchDrain is longer than the Drain of Run, because nothing is gained by cutting a late handler off.
const defaultBatchDrain = 25 * time.Second

// Handle runs one batch that you have received from the consumer's source, and settles each message there.
// It returns one event for each message, in the same order. A failed message shows in its event.
// An error means that the batch or the set-up is unusable, and that no message was touched.
//
// Groups keep their order, and each call runs at most Workers handlers at a time. When ctx ends, so do the handlers'
// contexts, and their outcomes get 5 s to be recorded. No goroutine outlives the call, unless it ignores its context.
//
// If ctx has a deadline, no handler starts in the last third of the time, or in the last Drain if that is shorter.
// Here Drain defaults to 25 s. Nor does a handler start if its route's slowest one would not fit.
// The remaining messages are nacked.
// [Config].Timeout applies only if it ends before that deadline.
//
// If the store or the provider is down, messages are nacked for 15 s at first, and for an hour before their last
// delivery. So five receives outlast an outage of an hour, and a hundred one of a day. The same happens if the check
// fails for a passing reason. Any failed message waits that long before the last four deliveries that its queue allows.
//
// The first call runs [Consumer.Check]. Handle runs no reconciler, ignores Pause and MaxHalfDone, and leaves the
// source open. A message whose outcome is unknown lets the finders ask about it, if that is due.
func (c *Consumer) Handle(ctx context.Context, messages []*queue.Message) ([]Event, error) {
	report := invocation.Of(ctx)
	b := &batch{processor: processor{c}, began: time.Now()}
	b.slowest, b.portions = map[*route]*atomic.Int64{}, map[*route]*portions{}
	b.deadline, _ = ctx.Deadline()
	b.outage = b.check(ctx)
	needsPerson := report == nil && errors.Is(b.outage, queue.ErrSetup)
	if b.outage != nil && (needsPerson || ctx.Err() != nil || len(messages) == 0) {
		return nil, b.outage
	}
	settings := c.worker.Config()
	settings.Drain = c.batchDrain
	if err := worker.Handle(ctx, c.unrouted.cfg.Source, b, settings, messages); err != nil {
		return nil, c.wrap(err)
	}
	events, hangs := make([]Event, len(b.jobs)), b.running.Load() > 0
	for i, j := range b.jobs {
		events[i] = Event{
			Key: j.Event.Key, MessageID: j.Event.MessageID, Group: j.Event.Group,
			Disposition: queue.Abandoned, Err: context.Cause(ctx),
		}
		if j.settled.Load() {
			events[i], hangs = j.Event, hangs || j.op != nil && j.op.InStep()
		} else { // A call still hangs, and the job's event may change.
			hangs = true
		}
	}
	if report != nil {
		report.Check, report.LeftRunning = b.outage, hangs || backlogOf(c.routes).HungQuestions > 0
	}
	return events, nil
}

// A batch is a processor that remembers its jobs.
type batch struct {
	processor

	jobs            []*job
	outage          error // why the check failed; then no job may run
	began, deadline time.Time

	running atomic.Int64

	// Only Accept uses these.
	slowest  map[*route]*atomic.Int64
	portions map[*route]*portions // The routes without a limit of their own share those of nil.
}

// check leaves half of the time for nacks. Otherwise a store that hangs would use up a delivery with each visibility
// timeout.
func (b *batch) check(ctx context.Context) error {
	if b.c.checked.Load() {
		return nil
	}
	if !b.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(b.deadline)/2)
		defer cancel()
	}
	return b.c.Check(ctx)
}

func (b *batch) Accept(d *worker.Delivery) worker.Job {
	j := b.c.newJob(d)
	j.asks, j.batchEnds = true, b.deadline
	b.jobs = append(b.jobs, j)
	return &batchJob{job: j, b: b, slowest: b.slowestOf(j.route), portions: b.portionsOf(j.route)}
}
