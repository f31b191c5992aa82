package reconcile_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/seedtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// The owner comes back while it is asked about: it knows best, and the answer is thrown away.
func TestAnswerIsDiscardedWhenTheOwnerReports(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, w, b := &counted{Store: memory.New()}, &watch{}, newBank()
		l := newLedger(t, records, dedupe.Reconcile)
		asked, reported := make(chan struct{}), make(chan struct{})
		by := reconcile.LookUp(func(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
			close(asked)
			<-reported
			return b.lookUp(ctx, q) // the bank knows of nothing: a wrong answer by now
		})
		op := claim(t, l, 1).Operation
		records.failing(func(string) error { return errDown }) // cut off, so that its lease passes
		go func() {
			defer close(reported)
			ledgertest.Run(t.Context(), op, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				<-asked
				records.failing(func(string) error { return nil })
				return engine.JSONResult("its own"), nil
			})
		}()
		other := newLedger(t, records.Store, dedupe.Reconcile)
		defer running(t, newRunner(t, other, by, with(func(c *reconcile.Config) {
			c.ScanEvery, c.Segments, c.Observe = time.Second, 1, w.observe
		})))()
		time.Sleep(10 * time.Minute)
		rec, err := other.Load(t.Context(), keyOf(1))
		if err != nil || rec.State != store.StateCompleted || string(rec.Result.Body) != `"its own"` {
			t.Errorf("%+v, %v; want completed by its owner", rec, err)
		}
		if w.of(reconcile.KindDiscarded) != 1 || w.of(reconcile.KindResolved) != 0 || b.questions() != 1 {
			t.Errorf("told %+v, want one answer thrown away", w.told())
		}
	})
}

// What the take refuses to a late owner: its mark, and with it its effect.
func TestLateBeginIsRefusedAfterTheTake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records := &counted{Store: memory.New()}
		l, b := newLedger(t, records, dedupe.Reconcile), newBank()
		asked, answer := make(chan struct{}), make(chan struct{})
		by := reconcile.LookUp(func(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
			close(asked)
			<-answer
			return b.lookUp(ctx, q)
		})
		var late error
		op := claim(t, l, 1).Operation
		records.failing(func(call string) error { // cut off from the store: renewals fail
			if call == "swap" {
				return errDown
			}
			return nil
		})
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			ledgertest.Run(t.Context(), op, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				<-asked
				_, late = op.Begin(context.WithoutCancel(ctx), step)
				return dedupe.Result{}, late
			})
		}()
		time.Sleep(70 * time.Second)
		other := newLedger(t, records.Store, dedupe.Reconcile)
		defer running(t,
			newRunner(t, other, by, with(func(c *reconcile.Config) { c.ScanEvery, c.Segments = time.Second, 1 })))()
		<-asked
		records.failing(func(string) error { return nil })
		<-ended
		close(answer)
		time.Sleep(time.Minute)
		if late == nil || !errors.Is(late, dedupe.ErrLeaseLost) {
			t.Errorf("a late begin got %v, want %v", late, dedupe.ErrLeaseLost)
		}
		if got := pay(t, other, b, 1); got != store.StateCompleted || b.payments() != 1 {
			t.Errorf("%v with %d payments, want completed with 1", got, b.payments())
		}
	})
}

// The generation is raised before the question: whatever comes late with the old key is refused by the bank, and the
// next attempt has another key.
func TestVoidedKeysStayDead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, b := newLedger(t, memory.New(), dedupe.RerunUnlessBegun), newBank()
		var old string
		dies(t, l, 1, func(ctx context.Context, op *dedupe.Operation) {
			s, err := op.Begin(context.WithoutCancel(ctx), step)
			if err != nil {
				t.Error(err)
			}
			old = s.Key()
		})
		time.Sleep(5 * time.Minute)
		r := newRunner(t, l, reconcile.Void(b.voids), settings)
		if c, err := r.RunOnce(t.Context()); err != nil || c.Released != 1 {
			t.Fatalf("%+v, %v; want one released", c, err)
		}
		if b.pay(old) {
			t.Error("the request that was on its way was paid")
		}
		if got := pay(t, l, b, 1); got != store.StateCompleted || b.paid[old] != 0 || b.payments() != 1 {
			t.Errorf("%v with %v; want completed, by another key", got, b.paid)
		}
	})
}

// Only one that voids may say that it failed.
func TestFailedByAVoid(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, memory.New(), dedupe.Reconcile)
		dies(t, l, 1, begins(t, newBank(), false))
		time.Sleep(5 * time.Minute)
		by := reconcile.Void(func(context.Context, reconcile.Question) (reconcile.Answer, error) {
			return reconcile.Failed("declined"), nil
		})
		c, err := newRunner(t, l, by, settings).RunOnce(t.Context())
		if err != nil || c.Failed != 1 || stateOf(t, l, 1) != store.StateFailed {
			t.Errorf("%+v, %v, %v; want failed", c, err, stateOf(t, l, 1))
		}
	})
}

// Many workers and runners over one table, with deaths and pauses at random: with a provider that can void, whatever
// the timing, each operation is paid once and ends completed.
func TestRandomDeathsAndPauses(t *testing.T) {
	t.Parallel()
	for seed := range seedtest.Range(t, seedtest.Count(10, 30)) {
		synctest.Test(t, func(t *testing.T) { randomRun(t, seed) })
	}
}

func randomRun(t *testing.T, seed uint64) {
	t.Helper()
	const operations = 12
	records, b := memory.New(), newBank()
	rnd := rand.New(rand.NewPCG(seed, 1))
	mode := []dedupe.Mode{dedupe.RerunUnlessBegun, dedupe.Reconcile}[rnd.IntN(2)]
	var mu sync.Mutex
	dice := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return rnd.IntN(n)
	}
	for range 2 {
		r := newRunner(t, newLedger(t, records, mode), reconcile.Void(b.voids), with(func(c *reconcile.Config) {
			c.ScanEvery, c.Segments, c.Every = time.Minute, 2, 20*time.Second
		}))
		defer running(t, r)()
	}
	var all sync.WaitGroup
	for range 3 {
		l := newLedger(t, records, mode)
		all.Go(func() {
			for range 400 {
				attempt(t, l, b, dice)
				time.Sleep(time.Duration(1+dice(40)) * time.Second)
			}
		})
	}
	all.Wait()
	time.Sleep(2 * time.Hour)
	l := newLedger(t, records, mode)
	for id := range operations {
		if got := stateOf(t, l, id); got == store.StateUnknown || got == store.StateInProgress {
			t.Errorf("seed %d: operation %d stays %v", seed, id, got)
		}
		if got := pay(t, l, b, id); got != store.StateCompleted {
			t.Errorf("seed %d: operation %d ends %v", seed, id, got)
		}
	}
	if n := b.payments(); n != operations {
		t.Errorf("seed %d: %d payments of %d operations", seed, n, operations)
	}
}

// attempt delivers one of the messages: its worker may die, or pause for longer than any lease, before or after it has
// paid.
func attempt(t *testing.T, l *dedupe.Ledger, b *bank, dice func(int) int) {
	t.Helper()
	op := claim(t, l, dice(12)).Operation
	if op == nil {
		return
	}
	gone := make(chan struct{})
	ledgertest.RunUntil(t.Context(), op, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		s, err := op.Begin(ctx, step)
		if err != nil {
			return dedupe.Result{}, err
		}
		fate := dice(6)
		if fate == 0 { // dies between mark and effect; the effect may come hours later
			close(gone)
			time.Sleep(time.Duration(dice(7200)) * time.Second)
		}
		if !b.pay(s.Key()) {
			return dedupe.Result{}, dedupe.NotCommitted(errors.New("the key is void"))
		}
		if fate == 1 {
			close(gone)
			<-ctx.Done()
		}
		if fate == 2 {
			return dedupe.Result{}, errors.New("no answer")
		}
		return engine.JSONResult("paid"), nil
	}, gone)
}
