package consumer

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/invocation"
	"github.com/claimonce/claimonce/internal/retry"
)

// buildReconciler joins the runners of the routes that have finders, so that one scan serves them all.
func (c *Consumer) buildReconciler() (err error) {
	var runners []*reconcile.Runner
	for _, r := range c.routes {
		if r.reconciler != nil {
			runners = append(runners, r.reconciler)
		}
	}
	if len(runners) > 0 {
		c.reconciler, err = reconcile.NewGroup(runners...)
	}
	return err
}

func (c *Consumer) runReconciler(stop context.Context) {
	backoff := retry.Backoff{Base: time.Second, Top: time.Minute}
	for stop.Err() == nil {
		c.reconciling.Store(true)
		err := guard.Err(func() error { return c.reconciler.Run(stop) })
		c.reconciling.Store(false)
		if stop.Err() == nil {
			wait := backoff.Next()
			c.log.Error("the reconciler ended; starting it again", "err", err, "in", wait)
			retry.Sleep(stop, wait)
		}
	}
}

// newSweepers makes a runner for each route. One without finders still lists its abandoned records.
func (c *Consumer) newSweepers() (runners []*reconcile.Runner, _ error) {
	for _, r := range c.routes {
		runner, err := r.newRunner()
		if err != nil {
			return nil, err
		}
		runners = append(runners, runner)
	}
	return runners, nil
}

// Sweep does the reconciler's work once, for all operations. It is for a scheduled job beside [Consumer.Handle], which
// runs no reconciler. [reconcile.Runner.Sweep] says what it costs, and how it uses the deadline of ctx.
func (c *Consumer) Sweep(ctx context.Context) error {
	runners, err := c.sweepers()
	if err != nil {
		return err
	}
	group, err := reconcile.NewGroup(runners...)
	if err != nil {
		return err
	}
	err = guard.Err(func() error { return group.Sweep(ctx) })
	if report := invocation.Of(ctx); report != nil {
		hangs := func(r *reconcile.Runner) bool { return r.Backlog().HungQuestions > 0 }
		report.LeftRunning = slices.ContainsFunc(runners, hangs)
	}
	return err
}
