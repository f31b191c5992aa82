package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// These tests check that the grace period for a retry after a lookup does not hide a payment that is really stuck.

// An unloadableStore lists payment 0 but cannot load it.
type unloadableStore struct{ *memstore.Store }

func (s unloadableStore) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if key == keyOf(0) {
		return store.Record{}, store.ErrNewerSchema
	}
	return s.Store.Load(ctx, key)
}

func failAttempt(t *testing.T, client *dedupe.Client, id any, err error) {
	t.Helper()
	dedupetest.RunHandler(t.Context(), claim(t, client, id).Operation,
		inStep(func(context.Context, string) (string, error) { return "", err }))
}

func hangLookup(ctx context.Context, _ reconcile.Query) (string, bool, error) {
	<-ctx.Done()
	return "", false, ctx.Err()
}

func TestFailingRetryThatCannotBeLoadedNeedsOperator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, recovery := memstore.New(), lookupRecovery(newBank().lookup)
		client := newClient(t, records, recovery)
		makeUnknown(t, client, 0)
		backlogCounter(t, client, recovery)(time.Hour) // The lookup finds no payment.
		countAfter := backlogCounter(t, newClient(t, unloadableStore{records}, recovery), recovery)
		var got reconcile.Backlog
		for range 12 {
			failAttempt(t, client, 0, dedupe.Unavailable(errBankDown))
			got = countAfter(5 * time.Minute)
		}
		if got.NeedsOperator != 1 {
			t.Errorf("after an hour of failures: got %+v, want NeedsOperator 1", got)
		}
	})
}

func TestExhaustedPaymentBehindSlowLookupsNeedsOperator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recovery := lookupRecovery(hangLookup)
		client := newClientWith(t, memstore.New(), recovery, dedupe.Config{MaxAttempts: 1})
		for id := range 4 {
			makeUnknown(t, client, id)
		}
		time.Sleep(3 * time.Minute)
		failAttempt(t, client, "exhausted", dedupe.NotCommitted(errBankDown))
		r := newTestReconciler(t, client, recovery, settings)
		defer startReconciler(t, r)()
		time.Sleep(25 * time.Second)
		if got := r.Backlog(); got.NeedsOperator != 1 {
			t.Errorf("got %+v, want NeedsOperator 1", got)
		}
	})
}

func TestLongOutageNeedsOperatorAtTheFirstPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recovery := lookupRecovery(newBank().lookup)
		client := newClient(t, memstore.New(), recovery)
		failAttempt(t, client, 0, dedupe.Unavailable(errBankDown))
		if got := backlogCounter(t, client, recovery)(4*time.Hour + time.Minute); got.NeedsOperator != 1 {
			t.Errorf("got %+v, want NeedsOperator 1", got)
		}
	})
}

func TestStepConfirmedByOperatorGetsNoGracePeriod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recovery := lookupRecovery(failLookup)
		client := newClient(t, memstore.New(), recovery)
		makeUnknown(t, client, "k")
		time.Sleep(time.Hour)
		if _, err := dedupetest.EngineOf(client).ApplyEvent(t.Context(), recordOf(t, client, "k"), rules.Resolve{
			Operator: "ann", Reason: "at the bank", To: store.StateRetryable, StepTookEffect: true, ProviderID: "ch_1",
		}); err != nil {
			t.Fatal(err)
		}
		dedupetest.RunHandler(t.Context(), claim(t, client, "k").Operation,
			func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, dedupe.Unavailable(errBankDown)
			})
		if got := backlogCounter(t, client, recovery)(time.Minute); got.NeedsOperator != 1 {
			t.Errorf("got %+v, want NeedsOperator 1", got)
		}
	})
}

func TestLateRetryStillNeedsOperatorAfterItFails(t *testing.T) {
	t.Parallel()
	for _, err := range []error{dedupe.Unavailable(errBankDown), dedupe.NotCommitted(errBankDown)} {
		synctest.Test(t, func(t *testing.T) {
			recovery := lookupRecovery(newBank().lookup)
			client := newClient(t, memstore.New(), recovery)
			countAfter := backlogCounter(t, client, recovery)
			makeUnknown(t, client, "late")
			countAfter(time.Hour) // The lookup finds no payment.
			time.Sleep(14 * time.Minute)
			for i := range 2 {
				failAttempt(t, client, "late", err)
				if got := countAfter(2 * time.Minute); got.NeedsOperator != 1 {
					t.Errorf("after failure %d (%v): got %+v, want NeedsOperator 1", i+1, err, got)
				}
			}
		})
	}
}
