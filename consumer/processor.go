package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// processor implements [worker.Processor] without adding its methods to the API of Consumer.
type processor struct{ c *Consumer }

func (p processor) Check(ctx context.Context) error      { return p.c.check(ctx) }
func (p processor) Accept(d *worker.Delivery) worker.Job { return p.c.newJob(d) }

func (p processor) Start(ctx context.Context) {
	p.c.logStart(ctx)
	p.c.warnOfSlowTakeover(ctx)
	if p.c.lists() || p.c.asks() {
		p.c.worker.Go(p.c.runReconciler)
	}
}

// Ping reads a record that nobody writes. With a message's own key, one damaged record would look like an outage.
func (p processor) Ping(ctx context.Context) error {
	r := p.c.routes[0]
	_, err := r.ledger.Load(ctx, dedupe.Key{Operation: r.cfg.Operation, ID: "~probe"})
	if errors.Is(err, store.ErrNewerSchema) {
		return nil
	}
	return err
}

func (j *job) Run() queue.Disposal {
	if start := j.route.cfg.Start; start != nil && !j.hasValues {
		j.hasValues = true
		if err := guard.Call(func() { j.SetValues(cmp.Or(start(j.Context(), j.Message), j.Context())) }); err != nil {
			j.route.log.Error("the Start callback failed; the message goes on without its values", "err", err)
		}
	}
	return j.process()
}

func (j *job) Recover(fault error) queue.Disposal {
	if r := j.afterGoexit; r != nil { // The outcome is recorded, but nothing is decided about the message.
		j.afterGoexit = nil
		return j.conclude(j.op, r)
	}
	if j.decoding {
		j.decoding = false
		return j.refuseWithRecord(deadletter.MalformedBody, fmt.Errorf("the decoder %w", fault))
	}
	j.route.log.Error("a message could not be processed", "err", fault)
	j.Event.Err, j.Event.Panicked = fmt.Errorf("processing the message %w", fault), true
	return queue.Disposal{Disposition: queue.Abandoned}
}

func (j *job) Explain(d queue.Disposal) queue.Disposal {
	e := &j.Event
	if j.Skipped() && e.Group == "" { // It waited behind a duplicate, so a claim would have said "busy".
		e.Outcome = dedupe.OutcomeBusy
	}
	switch {
	case d.Disposition == queue.DeadLettered:
		j.history.Redrive = advice(d.Reason, j.history)
		j.history.Replayed = e.Replayed && !e.Unsent
		d.History, d.Identity = j.history.String(), j.letterIdentity(d)
	case e.Ran:
		d.Reason = j.history.State.String()
	case e.Outcome != 0:
		d.Reason = e.Outcome.String()
	}
	return d
}

func (j *job) Settled(ctx context.Context, d queue.Disposal, err error) {
	e := &j.Event
	e.Disposition, e.Delay, e.Duration = d.Disposition, d.Delay, j.Took()
	e.Ran, e.HandedBack = e.Ran || j.Started(), j.PassedOn() || j.Skipped() && e.Group != ""
	if err != nil {
		e.Err = errors.Join(e.Err, err)
	}
	if j.refusal != nil {
		e.Refused = j.refusal.Reason
	}
	if d.Disposition == queue.DeadLettered {
		e.Reason = d.Reason
		j.logDeadLetter(ctx, d)
	}
	j.settled.Store(true)
	j.addToSummary(ctx)
	if observe := j.route.cfg.Observe; observe != nil {
		observe(ctx, *e)
	}
}
