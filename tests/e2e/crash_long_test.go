//go:build long

package e2e_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// crashScenario is a set of operations whose worker is killed at one of three points: before the payment (ids starting
// with A), after the payment (B), or after a payment that the bank cannot report yet (C).
type crashScenario struct {
	bank *bank
	at   chan struct{}
	n    int // number of operations per crash point
}

func (c *crashScenario) all(f func(id string, paid, known bool)) {
	for i := range c.n {
		f(fmt.Sprint("A", i), false, true)
		f(fmt.Sprint("B", i), true, true)
		f(fmt.Sprint("C", i), true, false)
	}
}

func (c *crashScenario) call(h *harness) func(context.Context, string, order) (string, error) {
	return func(ctx context.Context, key string, _ order) (string, error) {
		switch id := idOf(ctx); {
		case h.RunCount(id) > 1:
			return c.bank.call(ctx, key, succeeds)
		case id[0] == 'A':
			<-c.at
			return "", errPlain
		}
		return c.bank.call(ctx, key, func() error { <-c.at; return nil })
	}
}

// resolutionCounter counts how many times the reconcilers resolved each key.
type resolutionCounter struct {
	mu sync.Mutex
	by map[string]int
}

func (r *resolutionCounter) observe(_ context.Context, e reconcile.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Kind == reconcile.KindResolved {
		r.by[e.Key.ID]++
	}
}

func (r *resolutionCounter) of(id string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.by[id]
}

// A crash leaves the same record whether it happens before or after the payment. Two workers, each with a reconciler,
// recover these records concurrently, and later recovery passes must not repeat any work.
// Reported elsewhere: crashes before and after the effect left the same record.
// https://github.com/zenml-io/zenml/issues/5255
func TestConcurrentReconcilersResolveEachCrashPointOnce(t *testing.T) {
	for _, voids := range []bool{false, true} {
		t.Run(fmt.Sprintf("voids %v", voids), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				c := &crashScenario{bank: newBank(), at: make(chan struct{}), n: 5}
				told := &resolutionCounter{by: map[string]int{}}
				h.Config.Workers = 3 * c.n
				h.Config.Reconciler.Observe = told.observe
				tuned := dedupetest.EngineTimeoutsOf(&h.Config.Dedupe)
				tuned.AttentionPollInterval, tuned.MaxLookupBackoff = 30*time.Second, 5*time.Minute
				// Make the reconcilers race. Both find each record on the attention list before it is due, both read it
				// before either claims it, and the winner's lookup is slow.
				h.Config.Recovery = c.bank.lookup(time.Minute)
				if voids {
					h.Config.Recovery = c.bank.voids(time.Minute)
				}
				h.aws.server.Inject(awstest.Delay("GetItem", 0, 50*time.Millisecond))
				c.bank.lookupLatency = time.Second // per downstream key; under Void, every lookup adds another key
				h.SetCallHandler(c.call(h))
				c.all(func(id string, _, known bool) {
					h.aws.sendKeyed(id, `{"amount":1}`)
					c.bank.setLookupFails(id, !known)
				})
				defer h.runAndKill(c.at, 3*c.n, 5*time.Second)()

				c.recoverAll(t, h)
				c.check(t, h, told)
				lookups := map[string]int{}
				c.all(func(id string, _, known bool) { lookups[id] = c.bank.lookupCount(id) })
				c.recoverAll(t, h) // A second pass must leave resolved records unchanged.
				c.check(t, h, told)
				c.all(func(id string, _, known bool) {
					if got := c.bank.lookupCount(id); known && got != lookups[id] {
						t.Errorf("%s: lookup count changed from %d to %d after resolution", id, lookups[id], got)
					}
				})

				c.all(func(id string, _, _ bool) { c.bank.setLookupFails(id, false) })
				c.recoverAll(t, h)
				c.all(func(id string, paid, _ bool) { h.aws.wantState(keyOf(id), store.StateCompleted) })
				c.all(func(id string, _, _ bool) { c.bank.wantEffects(t, id, 1) })
				h.aws.wantEmpty()
			})
		})
	}
}

// recoverAll runs two workers concurrently, each with its own connection. Their reconcilers also discover records
// through the attention list.
func (c *crashScenario) recoverAll(t *testing.T, h *harness) {
	t.Helper()
	one, _ := h.startDisconnectable()
	two, _ := h.startDisconnectable()
	elapse(20 * time.Minute)
	one.Stop()
	two.Stop()
}

// check verifies that unpaid operations ran again, paid ones did not, and unknown ones stay unknown.
func (c *crashScenario) check(t *testing.T, h *harness, told *resolutionCounter) {
	t.Helper()
	c.all(func(id string, paid, known bool) {
		state, runs, resolved := store.StateCompleted, 1, 1
		switch {
		case !known:
			state, resolved = store.StateUnknown, 0
		case !paid:
			runs = 2
		}
		rec := h.aws.wantState(keyOf(id), state)
		h.WantRuns(id, runs)
		c.bank.wantEffects(t, id, 1)
		if got := told.of(id); got != resolved {
			t.Errorf("%s: resolved %d times, want %d", id, got, resolved)
		}
		if known && c.bank.lookupCount(id) != 1 {
			t.Errorf("%s: got %d lookups, want 1", id, c.bank.lookupCount(id))
		}
		if want := `"found"`; known && paid && (rec.Result == nil || string(rec.Result.Body) != want) {
			t.Errorf("%s: got result %+v, want the result of the lookup", id, rec.Result)
		}
	})
}
