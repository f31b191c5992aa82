package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/timetext"
	"github.com/claimonce/claimonce/queue"
)

// Check reports every problem that would keep [Consumer.Run] from starting. It receives nothing.
// It covers the source, the store and its lists, the sender, the blob store and the window.
// The error wraps [queue.ErrSetup] if only a person can fix it.
func (c *Consumer) Check(ctx context.Context) error { return c.wrap(c.check(ctx)) }

func (c *Consumer) check(ctx context.Context) error {
	storeErr, err := c.checkHandling(ctx)
	return errors.Join(err, c.checkLists(ctx, storeErr))
}

// checkHandling checks all that a message needs. err includes storeErr.
func (c *Consumer) checkHandling(ctx context.Context) (storeErr, err error) {
	errs := c.unrouted.cfg.checkParts(ctx)
	err = errors.Join(append(errs, c.checkWindow(ctx, errs[sourcePart]))...)
	if reason := c.unrouted.cfg.AcceptOlderThanWindow; reason != "" {
		c.log.WarnContext(ctx, "messages older than the window are run: an effect may be repeated", "reason", reason)
	}
	c.checked.Store(err == nil)
	return errs[storePart], err
}

// The indexes of the answers of checkParts.
const (
	sourcePart = iota
	storePart
	senderPart
	blobsPart
)

// checkParts asks the source, the store, the sender and the blob store, and returns their answers in that order.
// It asks them all at once, so a silent one cannot use up the time of the others.
func (c *Config) checkParts(ctx context.Context) []error {
	checks := []func(context.Context) error{
		blobsPart: func(ctx context.Context) error {
			return engine.CheckSetup(ctx, engine.KeeperOf(c.Ledger.Results))
		},
	}
	if c.Source != nil {
		checks[sourcePart] = c.Source.Describe().Check
	}
	if c.Store != nil {
		checks[storePart] = c.Store.Describe().Check
	}
	if c.Ledger.Sender != nil {
		checks[senderPart] = c.Ledger.Sender.Describe().CheckSetup
	}
	errs := make([]error, len(checks))
	var all sync.WaitGroup
	for i, check := range checks {
		if check != nil {
			all.Go(func() { errs[i] = guard.Err(func() error { return check(ctx) }) })
		}
	}
	all.Wait()
	return errs
}

// otherProblems is for settings that [New] has refused. It adds what a person would only hear at the next start,
// and closes the source.
func (c *Config) otherProblems(ctx context.Context) error {
	const patience = 10 * time.Second // Run has failed already, so a silent part must not delay its error.
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	errs := slices.DeleteFunc(c.checkParts(ctx), func(err error) bool { return !errors.Is(err, queue.ErrSetup) })
	if c.Source != nil {
		_ = c.Source.Close(ctx) // It has delivered nothing.
	}
	return errors.Join(errs...)
}

// checkWindow makes sure that records outlive their messages. Otherwise a late duplicate would run again.
func (c *Consumer) checkWindow(ctx context.Context, sourceErr error) error {
	ask := c.unrouted.cfg.Source.Describe().MaxRedelivery
	if ask == nil {
		return nil
	}
	longest, err := ask(ctx)
	if err != nil && sourceErr != nil {
		return nil //nolint:nilerr // The source's own check has already failed, and says why.
	}
	if err != nil {
		return fmt.Errorf("asking how long messages can come back: %w", err)
	}
	if c.sourceSetsWindow { // A topic knows its window only now.
		window := defaultWindow(c.unrouted.cfg.Source.Describe())
		c.unrouted.ledger.SetWindow(window)
		for _, r := range c.routes {
			r.ledger.SetWindow(window)
		}
	}
	window, skew := c.unrouted.ledger.Rules().Window, c.unrouted.ledger.Rules().SkewMargin
	need := min(longest, queue.Forever-2*skew) + 2*skew // The min keeps the sum from overflowing.
	const orAccept = "or give a reason in Advanced.AcceptShortWindow"
	switch {
	case window > need:
		return nil
	case c.unrouted.cfg.AcceptShortWindow != "":
		c.log.WarnContext(ctx, "the window is shorter than the longest redelivery: late copies run again",
			"window", inDays(window), "longest_redelivery", inDays(longest), "reason", c.unrouted.cfg.AcceptShortWindow)
		return nil
	case longest == queue.Forever:
		return fmt.Errorf("%w: messages can come back for ever, because the topic is compacted or keeps everything; "+
			"after the window of %s a late copy would run again; "+
			"let the broker delete older messages (Kafka: cleanup.policy=delete and retention.ms), "+orAccept,
			queue.ErrSetup, inDays(window))
	}
	return fmt.Errorf("%w: the window of %s must exceed the longest redelivery of %s + 2 × skew margin of %v = %s, "+
		"or a late copy runs again; raise Ledger.Window, shorten the queue's retention, "+orAccept,
		queue.ErrSetup, inDays(window), inDays(longest), skew, inDays(need))
}

// warnOfSlowTakeover is for Run only. A caller of Handle may need a long visibility timeout, as AWS Lambda does.
func (c *Consumer) warnOfSlowTakeover(ctx context.Context) {
	visibility, lease := c.unrouted.cfg.Source.Describe().Visibility, c.unrouted.ledger.Rules().Lease
	if visibility > 2*lease+30*time.Second {
		c.log.WarnContext(ctx, "after a crash, messages wait for the visibility timeout, far longer than the lease; "+
			"lower it, on SQS with sqs.Config.Visibility: the worker extends it while a handler runs",
			"visibility", visibility, "lease", lease)
	}
}

func inDays(d time.Duration) string {
	if d == queue.Forever {
		return "for ever"
	}
	return timetext.InDays(d)
}
