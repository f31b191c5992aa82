package engine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// A callRig runs a Call on a store that can fail.
type callRig struct {
	*line

	t      *testing.T
	ledger *dedupe.Ledger
	sentOn []store.Record // the stored record at each request
}

func withCall(t *testing.T, recovery dedupe.Recovery, test func(*callRig)) {
	t.Helper()
	bubble(t, recovery, dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		test(&callRig{line: ln, t: t, ledger: l})
	})
}

// claim returns nil if there is nothing to run.
func (r *callRig) claim() *engine.Operation {
	req := request(r.t, r.ledger, key, bodyA)
	req.Call = true
	a, _ := ledgertest.Engine(r.ledger).Claim(r.t.Context(), req)
	return a.Operation
}

func (r *callRig) pay(ctx context.Context, op *engine.Operation) (store.Result, error) {
	_, err := op.Step(ctx, key.Operation, func(context.Context, string) (string, error) {
		r.sentOn = append(r.sentOn, r.Get(key))
		return "re_1", nil
	})
	return store.Result{}, err
}

// wantOneMarkedRequest returns the record that a crash in that request would have left.
func (r *callRig) wantOneMarkedRequest() store.Record {
	r.t.Helper()
	if state := r.Get(key).State; len(r.sentOn) != 1 || state != store.StateCompleted {
		r.t.Fatalf("got %d requests and the state %v, want 1 and completed", len(r.sentOn), state)
	}
	if _, marked := r.sentOn[0].Interrupted(); !marked {
		r.t.Fatal("the request left without a stored mark")
	}
	return r.sentOn[0]
}

func TestClaimMarksTheStepOfACall(t *testing.T) {
	t.Parallel()
	keyed := reconcile.LookUp(time.Minute, reconcile.SameKey(key.Operation, time.Hour))
	for name, c := range map[string]struct {
		recovery    dedupe.Recovery
		writes      int
		reliesOnKey bool
	}{
		"lookup":             {ledgertest.Marked(), 2, false},
		"keyed step":         {keyed, 2, true},
		"not for AtMostOnce": {dedupe.AtMostOnce(), 3, false},
	} {
		withCall(t, c.recovery, func(r *callRig) {
			r.claim().Run(r.t.Context(), r.pay)
			reliesOnKey := !r.wantOneMarkedRequest().Downstream.KeyExpiresAt.IsZero()
			if _, writes := r.Calls(); writes != c.writes || reliesOnKey != c.reliesOnKey {
				r.t.Errorf("%s: got %d writes, relies on its key: %t; want %d, %t",
					name, writes, reliesOnKey, c.writes, c.reliesOnKey)
			}
		})
	}
}

func TestCallWithoutARequestLeavesNoDoubt(t *testing.T) {
	t.Parallel()
	for name, attempt := range map[string]func(*callRig){
		"error": func(r *callRig) { ledgertest.Run(r.t.Context(), r.claim(), returning(errors.New("no"))) },
		"panic": func(r *callRig) {
			r.claim().Run(r.t.Context(), func(context.Context, *engine.Operation) (store.Result, error) { panic("no") })
		},
		"stop before the handler": func(r *callRig) {
			ctx, stop := context.WithCancel(r.t.Context())
			stop()
			r.claim().Run(ctx, r.pay)
		},
		"stop or lost message before the step": func(r *callRig) {
			ctx, stop := context.WithCancel(r.t.Context())
			r.claim().Run(ctx, func(ctx context.Context, op *engine.Operation) (store.Result, error) {
				stop()
				return r.pay(ctx, op)
			})
		},
		"claim without a response": func(r *callRig) {
			r.Fail(loseAnswer, neverArrives, neverArrives)
			r.claim()
		},
		"claim that arrives after its withdrawal": func(r *callRig) {
			r.Fail(delayed, neverArrives, neverArrives)
			r.claim()
			r.Arrive()
		},
		"response after a rival has found the claim abandoned": func(r *callRig) {
			op := r.claim()
			time.Sleep(2 * time.Minute)
			r.claim()
			op.Run(r.t.Context(), r.pay)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCall(t, ledgertest.Marked(), func(r *callRig) {
				attempt(r)
				if rec := r.Get(key); rec.State != store.StateRetryable || rec.MayHaveEffect() || len(rec.Steps) > 0 {
					r.t.Fatalf("got %v with the steps %v, want retryable without a doubt", rec.State, rec.Steps)
				}
				r.claim().Run(r.t.Context(), r.pay)
				r.wantOneMarkedRequest()
			})
		})
	}
}

// The rest of the claim's lease could end during the request, and the outcome would then be unknown.
func TestCallAfterASlowClaimGetsAWholeLease(t *testing.T) {
	t.Parallel()
	withCall(t, ledgertest.Marked(), func(r *callRig) {
		op := r.claim()
		time.Sleep(50 * time.Second)
		if _, err := r.pay(r.t.Context(), op); err != nil { // No heartbeat runs, so only the step can renew.
			r.t.Fatal(err)
		}
		rec := r.sentOn[0]
		mark, _ := rec.Interrupted()
		if left, age := time.Until(rec.Lease.LockedUntil), time.Since(mark.StartedAt); left != time.Minute || age != 0 {
			r.t.Errorf("got a lease of %v and a mark aged %v, want a minute and 0", left, age)
		}
	})
}
