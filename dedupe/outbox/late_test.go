package outbox_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// What is to be sent does not vanish with the window, and is remembered for a window once it is sent.
func TestUnsentMessagesDoNotExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &postOffice{}, newRegister()
		l := newLedger(t, reg, dedupe.AtLeastOnce(), office.Config())
		rec := completing(t, l, dedupe.Result{}, sendingTo(t, "mails"))
		time.Sleep(30 * 24 * time.Hour)
		a := claim(t, l, bodyA)
		wantOutcome(t, a, dedupe.OutcomeReplay)
		rec, err := ledgertest.Engine(l).Dispatch(t.Context(), rec, true)
		left := time.Until(rec.ExpiresAt)
		if err != nil || len(office.Sent) != 1 || left < 29*24*time.Hour || left > 30*24*time.Hour {
			t.Errorf("%v, sent %d times, remembered for %v; want a window from now", err, len(office.Sent), left)
		}
	})
}

// A late owner is the only one who knows what it had to say: settled as completed meanwhile, its messages still go out.
func TestLateOwnersMessagesAreSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &postOffice{}, newRegister()
		l := newLedger(t, reg, dedupe.AtMostOnce(), office.Config())
		s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation,
			func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				sendingTo(t, "mails")(op)
				rec := reg.Get(key)
				rec.LockedUntil, rec.OwnerWroteAt = time.Now().Add(-time.Hour), time.Now().Add(-time.Hour)
				reg.Put(rec) // as if it had been paused
				c, err := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{})
				if err == nil {
					_, err = c.Resolve(t.Context(), rules.Resolve{
						To: store.StateCompleted, Result: &dedupe.Result{Body: []byte("found")}, Reason: "found",
						Operator: "ann",
					})
				}
				return dedupe.Result{Body: []byte("own")}, err
			})
		if s.State != store.StateCompleted || !s.Record.Undispatched() || string(reg.Get(key).Result.Body) != "own" {
			t.Fatalf("got %v, %v, unsent %v", s.State, s.Err, s.Record.Undispatched())
		}
		if _, err := ledgertest.Engine(l).Dispatch(t.Context(), s.Record, false); err != nil || len(office.Sent) != 1 {
			t.Errorf("%v, sent %d times", err, len(office.Sent))
		}
	})
}

// A goroutine that outlives its handler must learn that nobody stores its message, even before the run has ended.
func TestSendAfterTheHandlerReturnedIsRefused(t *testing.T) {
	t.Parallel()
	var op *dedupe.Operation
	sendLate := func(when string) {
		if outbox.Send(t.Context(), op, dedupe.Outgoing{To: "payouts"}) == nil {
			t.Errorf("%s: got nil from Send, want an error", when)
		}
		if op.CompleteWith(func(store.Store, store.Transaction) (tx store.Transaction, _ error) {
			return tx, nil
		}) == nil {
			t.Errorf("%s: got nil from CompleteWith, want an error", when)
		}
	}
	for _, outcome := range []error{nil, errors.New("boom")} {
		store := onOutcome{newRegister(), func() { sendLate("during the write") }}
		l := newLedger(t, store, dedupe.AtLeastOnce(), (&postOffice{}).Config())
		inHandler(t, l, func(_ context.Context, own *dedupe.Operation) error {
			op = own
			return outcome
		})
		sendLate("after the run")
	}
}

// onOutcome calls a function while an outcome is written.
type onOutcome struct {
	store.Store

	call func()
}

func (s onOutcome) Swap(ctx context.Context, k dedupe.Key, e store.Expect, r store.Record) (store.Record, error) {
	if r.State != store.StateInProgress {
		s.call()
	}
	return s.Store.Swap(ctx, k, e, r)
}
