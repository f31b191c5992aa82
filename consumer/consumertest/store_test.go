package consumertest_test

import (
	"context"
	"errors"
	"net/http/httptrace"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// storeWithCaps wraps a store and overrides the capabilities that it reports.
type storeWithCaps struct {
	store.Store

	caps store.Capabilities
}

func (d storeWithCaps) Describe() store.Capabilities { return d.caps }

func TestUseConfiguredStoreLeavesExistingRecordsUnchanged(t *testing.T) {
	t.Parallel()
	records := memstore.New()
	client, err := dedupe.NewClient(records, dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	key := dedupe.Key{Operation: config(&fakeBank{}).Operation, ID: "p-1"}
	_, _ = dedupe.Do(t.Context(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (int, error) { return 0, errProvider })
	before, _ := records.Load(t.Context(), key)
	runs := 0
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		runs++
		bank := &fakeBank{}
		cfg := config(bank)
		cfg.Store = storeWithCaps{Store: records} // The wrapper does not support listing.
		w.UseConfiguredStore = true
		for range 2 {
			end := w.Run(cfg, consumertest.Message(key.ID, Payout{ID: key.ID}))
			if end != consumertest.Completed || bank.Transfers != 1 {
				t.Errorf("got %s with %d transfers, want completed with one", end, bank.Transfers)
			}
		}
	})
	after, _ := records.Load(t.Context(), key)
	if before.State != store.StateUnknown || !reflect.DeepEqual(before, after) {
		t.Errorf("got record %+v, want the unchanged unknown record %+v", after, before)
	}
	if got := len(slices.Collect(records.All())); got != runs+1 {
		t.Errorf("the store has %d records, want the existing one plus %d created by the test", got, runs)
	}
}

func TestConfiguredStoreClockSkewDoesNotDelayRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := prodConfig(failing(1, errProvider), finding(true, nil))
		yearAhead := func() (time.Duration, bool) { return 365 * 24 * time.Hour, true }
		cfg.Store = storeWithCaps{memstore.New(), store.Capabilities{ClockSkew: yearAhead}}
		w := consumertest.New(t)
		w.UseConfiguredStore = true
		if end := w.Run(cfg, consumertest.Message("k", 1)); end != consumertest.Completed {
			t.Errorf("got %s, want completed", end)
		}
	})
}

func TestTransactionWithoutAUsableStoreFailsTheTest(t *testing.T) {
	t.Parallel()
	dropsTheError := consumer.JSON(func(_ context.Context, op *dedupe.Operation, _ int) (int, error) {
		_ = op.CompleteWith(func(store.Store, store.Transaction) (store.Transaction, error) {
			t.Error("the CompleteWith callback ran without a usable store")
			return nil, errProvider
		})
		return 0, nil
	})
	down := store.Capabilities{Check: func(context.Context) error { return errors.New("connection refused") }}
	for want, c := range map[string]struct {
		records store.Store
		keep    bool
	}{
		"set w.UseConfiguredStore": {struct{ store.Store }{}, false},
		"has no Store":             {nil, true},
		"connection refused":       {storeWithCaps{caps: down}, true},
	} {
		f := &recordingTB{TB: t}
		cfg := prodConfig(dropsTheError, dedupe.AtLeastOnce())
		cfg.Store = c.records
		w := consumertest.New(f)
		w.UseConfiguredStore = c.keep
		var run sync.WaitGroup // Use a separate goroutine because Fatal calls runtime.Goexit.
		run.Go(func() { w.Run(cfg, consumertest.Message("k", 1)) })
		run.Wait()
		if !strings.Contains(f.message, want) {
			t.Errorf("got failure %q, want it to contain %q", f.message, want)
		}
	}
}

func TestConfiguredReconcilerObserverIsCalled(t *testing.T) {
	t.Parallel()
	found := false
	cfg := prodConfig(failing(1, errProvider), finding(true, nil))
	cfg.Reconciler.Observe = func(_ context.Context, e reconcile.Event) { found = found || e.Found }
	consumertest.New(t).Run(cfg, consumertest.Message("k", 1))
	if !found {
		t.Error("the observer was not notified of the lookup")
	}
}

// httpTracedStore wraps a store and reports each write to httptrace as an HTTP request, as the DynamoDB client does.
type httpTracedStore struct{ store.Store }

func (r httpTracedStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if trace := httptrace.ContextClientTrace(ctx); trace != nil {
		trace.GotConn(httptrace.GotConnInfo{})
	}
	return r.Store.CompareAndSwap(ctx, key, expect, next)
}

func TestLeaseRenewalIsNotMistakenForHandlerRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := prodConfig(consumer.Call(func(context.Context, string, int) (string, error) {
			time.Sleep(50 * time.Second)
			return "paid", nil
		}), dedupe.AtMostOnce())
		cfg.Store = httpTracedStore{memstore.New()}
		w := consumertest.New(t)
		w.UseConfiguredStore = true
		if end := w.Run(cfg, consumertest.Message("k", 1)); end != consumertest.Completed {
			t.Errorf("got %s, want completed", end)
		}
	})
}
