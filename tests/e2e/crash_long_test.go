//go:build long

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// crashes are operations whose worker is killed before the effect (A), after it (B), and after it while the bank does
// not know yet (C).
type crashes struct {
	bank *bank
	at   chan struct{}
	n    int // of each
}

func (c *crashes) all(f func(id string, paid, known bool)) {
	for i := range c.n {
		f(fmt.Sprint("A", i), false, true)
		f(fmt.Sprint("B", i), true, true)
		f(fmt.Sprint("C", i), true, false)
	}
}

func (c *crashes) call(h *harness) func(context.Context, string, order) (string, error) {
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

// resolutions counts what reconcilers resolved, by key.
type resolutions struct {
	mu sync.Mutex
	by map[string]int
}

func (r *resolutions) observe(_ context.Context, e reconcile.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Kind == reconcile.KindResolved {
		r.by[e.Key.ID]++
	}
}

func (r *resolutions) of(id string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.by[id]
}

// LIF-04: crash points before and after the effect leave the same record. Two workers, each with a reconciler, meet
// them at once, and later again.
// Reported elsewhere: crashes before and after the effect left the same record.
// https://github.com/zenml-io/zenml/issues/5255
func TestLIF04_CrashPointsInTheCloud(t *testing.T) {
	for _, voids := range []bool{false, true} {
		t.Run(fmt.Sprintf("voids %v", voids), func(t *testing.T) {
			inCloud(t, func(t *testing.T, h *harness) {
				c := &crashes{bank: newBank(), at: make(chan struct{}), n: 5}
				told := &resolutions{by: map[string]int{}}
				h.Config.Workers = 3 * c.n
				h.Config.Reconciler.Observe = told.observe
				tuned := dedupetest.EngineTimeoutsOf(&h.Config.Dedupe)
				tuned.AttentionPollInterval, tuned.MaxLookupBackoff = 30*time.Second, 5*time.Minute
				// By the list both reconcilers know of a record before it is due; both read it before either has
				// it, and one asks for a while.
				h.Config.Recovery = c.bank.lookup(time.Minute)
				if voids {
					h.Config.Recovery = c.bank.voids(time.Minute)
				}
				h.cloud.server.Inject(awstest.Delay("GetItem", 0, 50*time.Millisecond))
				c.bank.takes = time.Second // for each key, and every lookup under Void adds one
				h.SetCallHandler(c.call(h))
				c.all(func(id string, _, known bool) {
					h.cloud.keyed(id, `{"amount":1}`)
					c.bank.silence(id, !known)
				})
				defer h.killed(c.at, 3*c.n, 5*time.Second)()

				c.recoverAll(t, h)
				c.check(t, h, told)
				lookups := map[string]int{}
				c.all(func(id string, _, known bool) { lookups[id] = c.bank.lookupCount(id) })
				c.recoverAll(t, h) // once more: a resolved record stays as it is
				c.check(t, h, told)
				c.all(func(id string, _, known bool) {
					if got := c.bank.lookupCount(id); known && got != lookups[id] {
						t.Errorf("%s: asked %d times, then %d", id, lookups[id], got)
					}
				})

				c.all(func(id string, _, _ bool) { c.bank.silence(id, false) })
				c.recoverAll(t, h)
				c.all(func(id string, paid, _ bool) { h.cloud.wantState(keyOf(id), store.StateCompleted) })
				c.all(func(id string, _, _ bool) { c.bank.wantEffects(t, id, 1) })
				h.cloud.wantEmpty()
			})
		})
	}
}

// recoverAll runs two workers at once, each over its own connections. Their reconcilers also find records by the list.
func (c *crashes) recoverAll(t *testing.T, h *harness) {
	t.Helper()
	one, _ := h.startPlugged()
	two, _ := h.startPlugged()
	elapse(20 * time.Minute)
	one.Stop()
	two.Stop()
}

// check verifies that unpaid operations ran again, paid ones did not, and unknown ones stay unknown.
func (c *crashes) check(t *testing.T, h *harness, told *resolutions) {
	t.Helper()
	c.all(func(id string, paid, known bool) {
		state, runs, resolved := store.StateCompleted, 1, 1
		switch {
		case !known:
			state, resolved = store.StateUnknown, 0
		case !paid:
			runs = 2
		}
		rec := h.cloud.wantState(keyOf(id), state)
		h.WantRuns(id, runs)
		c.bank.wantEffects(t, id, 1)
		if got := told.of(id); got != resolved {
			t.Errorf("%s: resolved %d times, want %d", id, got, resolved)
		}
		if known && c.bank.lookupCount(id) != 1 {
			t.Errorf("%s: asked %d times, want once", id, c.bank.lookupCount(id))
		}
		if want := `"found"`; known && paid && (rec.Result == nil || string(rec.Result.Body) != want) {
			t.Errorf("%s: the result is %+v, want the bank's", id, rec.Result)
		}
	})
}

var errKilled = errors.New("killed by the test")

// mortal is a worker that can die like a process does: no call of it gets through any more, and its handlers do nothing
// more.
type mortal struct {
	*worker

	plug *plug
	dead chan struct{}
}

func startMortal(h *harness, handle func(context.Context, *dedupe.Operation, order) (string, error)) *mortal {
	h.T.Helper()
	own, p := h.cloud.plugged()
	m := &mortal{plug: p, dead: make(chan struct{})}
	alive := func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go func() {
			select {
			case <-m.dead:
				cancel(errKilled)
			case <-ctx.Done():
			}
		}()
		return handle(ctx, op, o)
	}
	c, err := workertest.NewConsumer(h.Operation, own.source(), own.records(), consumer.JSON(alive), h.Config)
	if err != nil {
		h.T.Fatal(err)
	}
	m.worker = workertest.StartWorker(h.T, c)
	return m
}

func (m *mortal) kill() {
	close(m.dead)
	m.plug.pull()
	m.Cancel()
}

// Workers die at random, with claims and deletes in flight. Each group's effects stay in order. Under AtLeastOnce,
// an effect may repeat only if its worker died before recording it, and only before the group's next effect.
func TestFIFORandomCrashes(t *testing.T) {
	for seed := range basetest.Seeds(t, 2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inFIFOCloud(t, func(t *testing.T, h *harness) {
				o := &ordered{
					d: workertest.NewSeededRand(seed), effects: map[string][]string{}, running: map[string]int{},
				}
				h.Config.Workers, h.Config.DrainTimeout, h.Config.Dedupe.MaxAttempts = 4, 5*time.Second, 1000
				want, _ := sendOrdered(h)
				var all []*mortal
				workers := make([]*mortal, 3)
				start := func(i int) {
					workers[i] = startMortal(h, o.handle)
					all = append(all, workers[i])
				}
				for i := range workers {
					start(i)
				}
				for i := range 15 {
					elapse(o.d.DurationBelow(20 * time.Second))
					workers[i%3].kill()
					start(i % 3)
				}
				elapse(5 * time.Hour)
				for _, w := range workers {
					w.Stop()
				}
				for _, w := range all[:len(all)-3] {
					if err := <-w.Done; err != nil {
						t.Logf("a killed worker ended with %v", err)
					}
				}
				repeats := 0
				for group, ids := range want {
					got := o.effects[group]
					repeats += len(got) - len(ids)
					if got = slices.Compact(slices.Clone(got)); !slices.Equal(got, ids) {
						t.Errorf("group %s took effect as %q, want %q", group, o.effects[group], ids)
					}
				}
				if repeats > 15 {
					t.Errorf("%d effects were repeated by 15 deaths", repeats)
				}
				if left := h.cloud.left(); len(left) != 0 {
					t.Errorf("%d messages are left, the first %+v", len(left), left[0])
				}
			})
		})
	}
}
