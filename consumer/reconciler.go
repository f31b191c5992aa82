package consumer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/invocation"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/store"
)

// buildReconciler joins the runners of all routes, so that one scan serves them all.
// A runner without finders asks nobody, but still lists and counts the records that need a person.
func (c *Consumer) buildReconciler() (err error) {
	var runners []*reconcile.Runner
	for _, r := range c.routes {
		r.runner = r.reconciler
		if r.runner == nil {
			if r.runner, err = r.newRunner(); err != nil {
				return err
			}
		}
		runners = append(runners, r.runner)
	}
	c.reconciler, err = reconcile.NewGroup(runners...)
	return err
}

// lists reports whether the store can list its records.
func (c *Consumer) lists() bool {
	_, ok := c.unrouted.cfg.Store.(store.Lister)
	return ok
}

// checkLists makes sure that the worker can count what waits for a person. A store that fails has said so already.
//
// No message needs the lists, so a passing error stops no start. If it lasts, the count turns stale and pages.
func (c *Consumer) checkLists(ctx context.Context, storeErr error) error {
	switch {
	case !c.lists():
		c.log.WarnContext(ctx, "the store cannot list its records, so nobody learns that an operation waits for a "+
			"person; implement store.Lister")
		return nil
	case storeErr != nil:
		return nil // The caller reports it.
	}
	limited, cancel := context.WithTimeout(ctx, listCheckTime)
	defer cancel()
	err := c.reconciler.Check(limited)
	if err == nil || errors.Is(err, store.ErrSetup) || ctx.Err() != nil {
		return err
	}
	c.log.WarnContext(ctx, "the store's lists cannot be read for now; messages are handled all the same", "err", err)
	return nil
}

// listCheckTime keeps a silent index from using up the time of a function's first invocation.
const listCheckTime = 3 * time.Second

// asks reports whether any route has finders.
func (c *Consumer) asks() bool {
	return slices.ContainsFunc(c.routes, func(r *route) bool { return r.reconciler != nil })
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

// Sweep does the reconciler's work once, for all operations. It is for a scheduled job beside [Consumer.Handle], which
// runs no reconciler. [reconcile.Runner.Sweep] says what it costs, and how it uses the deadline of ctx.
//
// Afterwards [Consumer.Health] has the Backlog of each operation, under every recovery. Publish it only if it is Fresh.
func (c *Consumer) Sweep(ctx context.Context) error {
	err := guard.Err(func() error { return c.reconciler.Sweep(ctx) })
	if report := invocation.Of(ctx); report != nil {
		report.LeftRunning = c.hungFinder()
	}
	return err
}

// hungFinder names a finder that has ignored the end of its context and still runs, or returns "".
func (c *Consumer) hungFinder() string {
	for _, r := range c.routes {
		if r.runner.Backlog().HungQuestions > 0 {
			return "a finder of " + r.cfg.Operation
		}
	}
	return ""
}
