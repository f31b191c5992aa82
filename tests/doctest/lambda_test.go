package doctest_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the handlers that docs/lambda.md warns against, using a timeout to simulate the end of an invocation.
// The tests in adapters/onlambda check that the process exits if a handler is still running at that point.

// A frozenBank blocks its first request until thawed is closed, which simulates a frozen Lambda process.
type frozenBank struct {
	storefront

	thawed chan struct{}
}

func (b *frozenBank) Refund(ctx context.Context, _ string, _ Refund) (string, error) {
	_ = b.note("request")
	if b.count("request") == 1 {
		select {
		case <-b.thawed:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	return "re_1", b.note("refund")
}

func (b *frozenBank) Find(context.Context, reconcile.Query) (id string, found bool, err error) {
	return "re_1", b.count("refund") > 0, nil
}

func refundWithoutItsContext(cfg *consumer.Config, bank *frozenBank) {
	cfg.Handler = consumer.Call(func(ctx context.Context, key string, r Refund) (string, error) {
		return bank.Refund(context.WithoutCancel(ctx), key, r) // Wrong: this outlives the invocation.
	})
}

func refundInAGoroutine(cfg *consumer.Config, bank *frozenBank) {
	cfg.Handler = consumer.Call(func(ctx context.Context, key string, r Refund) (string, error) {
		var id string
		done := make(chan error, 1)
		go func() { // Wrong: the step can return before this goroutine has paid.
			var err error
			id, err = bank.Refund(context.WithoutCancel(ctx), key, r)
			done <- err
		}()
		select {
		case err := <-done:
			return id, err
		case <-ctx.Done():
			return "", ctx.Err()
		}
	})
}

func refundDirectly(cfg *consumer.Config, bank *frozenBank) { cfg.Handler = consumer.Call(bank.Refund) }

func TestRequestPaysTwiceOnlyIfItOutlivesItsStep(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		setHandler                func(*consumer.Config, *frozenBank)
		whileFrozen, afterThawing int // expected number of refunds
	}{
		"call that ignores cancellation keeps running": {refundWithoutItsContext, 0, 1},
		"call in a goroutine pays twice":               {refundInAGoroutine, 1, 2},
		"direct call is canceled":                      {refundDirectly, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				bank := &frozenBank{thawed: make(chan struct{})}
				refunds := memqueue.New(memqueue.Config{})
				refunds.Send(memqueue.Message{
					Attributes: map[string]string{"Idempotency-Key": "order-17"}, Body: []byte(`{}`),
				})
				cfg := consumer.Config{
					Operation: "refund", Source: refunds.Source(), Store: memstore.New(), Timeout: 23 * time.Second,
					Recovery: reconcile.Lookup(2*time.Minute, bank.Find).WithMaxSearchLag(0),
					Logger:   slog.New(slog.DiscardHandler),
				}
				c.setHandler(&cfg, bank)
				worker, err := consumer.New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				defer workertest.StartWorker(t, worker).Stop()
				workertest.AdvanceFakeTime(20 * time.Minute)
				whileFrozen := bank.count("refund")
				close(bank.thawed)
				synctest.Wait()
				if after := bank.count("refund"); whileFrozen != c.whileFrozen || after != c.afterThawing {
					t.Errorf("got %d and then %d refunds, want %d and %d",
						whileFrozen, after, c.whileFrozen, c.afterThawing)
				}
			})
		})
	}
}
