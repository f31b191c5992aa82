package pay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

var (
	errStaleOrder  = errors.New("the payout is no longer waiting for this try")
	errWrongKey    = errors.New("the message's idempotency key does not match its order")
	errOrderTooOld = errors.New("the order's record may have expired: look for its transfer at the bank")
)

// Run runs the worker, the outbox relay and the status poller until ctx is done or the worker fails.
func (s *Service) Run(ctx context.Context, source queue.Source, records store.Store) error {
	relay, err := outbox.NewRelay(s.Dedupe, RequestOperation)
	if err != nil {
		return fmt.Errorf("create the relay: %w", err)
	}
	var background sync.WaitGroup
	defer background.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	background.Go(func() { relay.Run(ctx) })
	background.Go(func() { s.pollPeriodically(ctx) })
	return consumer.Run(ctx, s.Worker(source, records))
}

// Worker configures the consumer that orders the transfers.
func (s *Service) Worker(source queue.Source, records store.Store) consumer.Config {
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		return s.Bank.Find(ctx, q.DownstreamKey)
	}
	return consumer.Config{
		Operation: Operation,
		Source:    source,
		Store:     records,
		Handler:   consumer.Call(s.orderTransfer),
		Recovery:  reconcile.Lookup(s.MaxLatency, find),
		Timeout:   time.Minute,
		Logger:    s.Logger,
	}
}

func (s *Service) orderTransfer(ctx context.Context, downstreamKey string, o Order) (id string, err error) {
	// ReadOnly tells the step that these database calls are safe to repeat, and are not the payment.
	if err := s.checkOrderPayable(provider.ReadOnly(ctx), o); err != nil {
		return "", err
	}
	return s.Bank.Transfer(ctx, downstreamKey, o)
}

// checkOrderPayable rejects a try that, according to the payouts table, is already over. Otherwise an operator who
// retries a declined order would pay a customer who has already used PayAgain.
func (s *Service) checkOrderPayable(ctx context.Context, o Order) error {
	if consumer.KeyFromContext(ctx) != o.Key() { // A duplicate with a different key would be paid separately.
		return dedupe.Permanent(errWrongKey)
	}
	p, err := s.Table.Get(ctx, o.PayoutID)
	if err != nil {
		return dedupe.NotCommitted(fmt.Errorf("read the payout: %w", err))
	}
	if p.Status == Requested && time.Since(p.RequestedAt) > maxOrderAge {
		return dedupe.NotCommitted(errOrderTooOld) // Permanent would mark a possibly paid payout as failed.
	}
	if p.Order != o || p.Status != Requested {
		return dedupe.Permanent(errStaleOrder)
	}
	// Increment the row's version so that a concurrent Refresh that has read an earlier decline cannot save Failed.
	if err := s.save(ctx, p); err != nil {
		return dedupe.NotCommitted(err)
	}
	return nil
}
