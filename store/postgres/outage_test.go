//go:build integration

package postgres_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

// An outage is a bank whose standby a test cuts off. The pool in observer stays free for looking at the primary.
type outage struct {
	*pooltest.Pair
	bank

	observer bank
}

func newOutage(t *testing.T, recovery dedupe.Recovery, cfg dedupe.Config) outage {
	t.Helper()
	pair := pooltest.NewPair(t)
	o := outage{Pair: pair, observer: bankOn(t, pooltest.Connect(t, pair.Primary))}
	o.bank = process(t, pooltest.Connect(t, pair.Primary), recovery, cfg)
	return o
}

// await ends the test if the records on the primary never meet the condition.
func (o outage) await(t *testing.T, condition string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !pgtest.Value[bool](t, o.observer.pool, `SELECT coalesce(`+condition+`, false) FROM claimonce_records`) {
		if !retry.Sleep(ctx, 20*time.Millisecond) {
			t.Fatalf("the records never met the condition %s", condition)
		}
	}
}

// endAfterOutcome keeps the standby away until the handler's outcome is on the primary.
func (o outage) endAfterOutcome(t *testing.T, run func()) {
	t.Helper()
	var caller sync.WaitGroup
	caller.Go(run)
	o.await(t, `bool_and(state <> 'in_progress')`)
	o.Reconnect()
	caller.Wait()
}

func TestResultIsKeptAfterARenewalThatTheStandbyMissed(t *testing.T) {
	t.Parallel()
	cfg := ledgertest.Tuned(dedupe.Config{}, engine.Tuning{RenewEvery: time.Second})
	o, provider := newOutage(t, dedupe.AtMostOnce(), cfg), payer{}
	revision := func() string {
		return pgtest.Value[string](t, o.observer.pool, `SELECT record ->> 'revision' FROM claimonce_records`)
	}
	o.endAfterOutcome(t, func() {
		_, _ = o.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			o.Cut()
			for before := revision(); revision() == before; {
				retry.Sleep(t.Context(), 20*time.Millisecond)
			}
			return provider.pay(ctx, op)
		})
	})
	if got, err := o.do(t, key, provider.pay); got != 1 || err != nil || provider.payments != 1 {
		t.Errorf("got result %d, error %v and %d payments, want a replay", got, err, provider.payments)
	}
}

func TestStepRunsAgainAfterABeginThatTheStandbyMissed(t *testing.T) {
	t.Parallel()
	o, provider := newOutage(t, ledgertest.Marked(), dedupe.Config{}), payer{}
	o.endAfterOutcome(t, func() {
		_, _ = o.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			o.Cut()
			defer o.Repeat(pooltest.Cancel)()
			return provider.payInStep(ctx, op)
		})
	})
	if _, err := o.do(t, key, provider.pay); err != nil || provider.payments != 1 {
		t.Errorf("got error %v and %d payments, want 1 payment", err, provider.payments)
	}
}

func TestClaimIsGivenUpWhileManyCallsWaitForTheStandby(t *testing.T) {
	t.Parallel()
	o, provider := newOutage(t, dedupe.AtMostOnce(), dedupe.Config{}), payer{}
	o.Cut()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	var first, others sync.WaitGroup
	first.Go(func() { _, _ = ledgertest.Do(ctx, o.ledger, key, []byte(`{}`), provider.pay) })
	o.await(t, `count(*) = 1`)
	for i := range 40 {
		others.Go(func() { _, _ = o.do(t, numbered(i), new(payer).pay) })
	}
	o.await(t, `count(*) > 8`) // more than the pool has connections
	leave()
	first.Wait()
	o.Reconnect()
	others.Wait()
	if _, err := o.do(t, key, provider.pay); err != nil || provider.payments != 1 {
		t.Errorf("got error %v and %d payments, want 1 payment", err, provider.payments)
	}
}
