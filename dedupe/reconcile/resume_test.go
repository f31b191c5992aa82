package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// What a stop kept from being read is nobody's to leave to people: the next pass looks at it.
func TestOPS12_WhatAStopInterruptedIsLookedAtByTheNextPass(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, b := &counted{Store: memory.New()}, newBank()
		l := newLedger(t, store, marked)
		suspects(t, l, 1)
		time.Sleep(5 * time.Minute)
		ctx, cancel := context.WithCancel(t.Context())
		store.failing(func(call string) error {
			if call == "load" {
				cancel()
				return context.Canceled
			}
			return nil
		})
		r := newRunner(t, l, lookUp(b.lookUp), settings)
		if c, _ := r.RunOnce(ctx); c.Retryable != 0 {
			t.Fatalf("%+v, want none settled", c)
		}
		store.failing(func(string) error { return nil })
		if c, err := r.RunOnce(t.Context()); err != nil || c.Retryable != 1 {
			t.Errorf("%+v, %v; want one retryable", c, err)
		}
	})
}

// Two runners read a record at once, one takes it and dies: the other asks when that lease is over, not an hour later.
func TestTheLoserOfATakeLooksAgainSoon(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		records, b := memory.New(), newBank()
		l, mine := newLedger(t, records, marked), &counted{Store: records}
		suspects(t, l, 1)
		time.Sleep(5 * time.Minute)
		taken := false
		mine.failing(func(call string) error {
			if call == "swap" && !taken { // between this runner's read and its take
				taken = true
				_, err := engine.Take(t.Context(), ledgertest.Engine(l), keyOf(1),
					engine.TakeOptions{For: time.Minute, Source: source})
				if err != nil {
					t.Error(err)
				}
			}
			return nil
		})
		stop := running(t, newRunner(t, newLedger(t, mine, marked), lookUp(b.lookUp), settings))
		time.Sleep(3 * time.Minute)
		stop()
		if got := stateOf(t, l, 1); !taken || got != store.StateRetryable {
			t.Errorf("%v (taken by another: %t), want retryable", got, taken)
		}
	})
}

// While too many questions hang nothing is taken: a record must not be given up without having been asked about.
func TestNothingIsTakenThatCannotBeAskedAbout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, memory.New(), marked)
		for i := range 5 {
			suspects(t, l, i)
		}
		hang := make(chan struct{})
		defer close(hang)
		by := lookUp(func(context.Context, reconcile.Question) (string, bool, error) {
			<-hang
			return "", false, nil
		})
		defer running(t, newRunner(t, l, by, with(func(c *config) { c.AskWorkers, c.GiveUp = 1, 10 })))()
		time.Sleep(48 * time.Hour)
		asks := 0
		for i := range 5 {
			rec, err := l.Load(t.Context(), keyOf(i))
			if err != nil {
				t.Fatal(err)
			}
			asks += rec.Questions
		}
		if asks != 5 {
			t.Errorf("taken %d times, want 5: as often as a question could be put", asks)
		}
	})
}

// A sender that waits for as long as it may must not keep a worker for ever.
func TestSendingEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, b := ledgerWith(t, memory.New(), marked, dedupe.Config{
			Sender: outbox.SendFunc(func(ctx context.Context, _ store.Dispatch) error {
				<-ctx.Done()
				return ctx.Err()
			}),
		}), newBank()
		ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{}, outbox.Send(ctx, op, dedupe.Outgoing{To: "q", Body: []byte("one")})
			})
		cfg := with(func(c *config) {
			c.AskWorkers, c.ScanEvery, c.ScanSegments = 1, time.Second, 1
		})
		time.Sleep(5 * time.Minute)
		defer running(t, newRunner(t, l, lookUp(b.lookUp), cfg))()
		time.Sleep(time.Second)
		suspects(t, l, 2)
		time.Sleep(5 * time.Minute)
		if got := stateOf(t, l, 2); got != store.StateRetryable {
			t.Errorf("another record is %v, want retryable meanwhile", got)
		}
	})
}
