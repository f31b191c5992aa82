package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store/memory"
)

// Who asked for the last time died before it could say so: whoever meets the record says it, once, and nobody asks any
// more.
func TestALastQuestionIsNotLostWithoutAWord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, b, w := newLedger(t, memory.New(), marked), newBank(), &watch{}
		suspects(t, l, 1)
		time.Sleep(5 * time.Minute)
		_, err := engine.Take(t.Context(), ledgertest.Engine(l), keyOf(1),
			engine.TakeOptions{For: 10 * time.Minute, Source: source})
		if err != nil {
			t.Fatal(err)
		}
		r := newRunner(t, l, lookUp(b.lookUp),
			with(func(c *config) { c.GiveUp, c.Observe = 1, w.observe }))
		stop := running(t, r)
		time.Sleep(10 * time.Minute)
		if n := w.of(reconcile.KindGivenUp); n != 0 {
			t.Error("given up while the last question may still be answered")
		}
		for range 100 {
			time.Sleep(time.Minute)
			r.Hint(keyOf(1))
		}
		stop()
		if n := w.of(reconcile.KindGivenUp); n != 1 || b.questions() != 0 {
			t.Errorf("told %d times with %d questions, want once and none", n, b.questions())
		}
	})
}

// An answer that is known is written although the store is out for a moment, or its own answers are lost.
func TestAnAnswerIsNotLost(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"swap", "answer of swap"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				store, w, b := &counted{Store: memory.New()}, &watch{}, newBank()
				l := newLedger(t, store, marked)
				dies(t, l, 1, begins(t, b, true))
				time.Sleep(5 * time.Minute)
				by := lookUp(func(ctx context.Context, q reconcile.Question) (string, bool, error) {
					down := time.Now()
					store.failing(func(c string) error {
						if (c == call || c == "swap" && call != c && time.Since(down) > 0) &&
							time.Since(down) < 3*time.Second {
							return errDown
						}
						return nil
					})
					return b.lookUp(ctx, q)
				})
				c, err := newRunner(t, l, by,
					with(func(c *config) { c.Observe = w.observe })).RunOnce(t.Context())
				if err != nil || c.Completed != 1 || c.Errors+c.Discarded != 0 || b.questions() != 1 {
					t.Errorf("%+v, %v, %d questions; want completed by one", c, err, b.questions())
				}
			})
		})
	}
}
