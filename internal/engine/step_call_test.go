package engine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A callHarness runs a Call (an operation with a single step) against a store with injectable faults.
type callHarness struct {
	*faultyStore

	t      *testing.T
	client *dedupe.Client
	sentOn []store.Record // a snapshot of the stored record at the time of each provider request
}

func withCall(t *testing.T, recovery dedupe.Recovery, test func(*callHarness)) {
	t.Helper()
	bubble(t, recovery, dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		test(&callHarness{faultyStore: ln, t: t, client: client})
	})
}

// claim claims the default key for a Call. It returns nil if the claim does not succeed.
func (h *callHarness) claim() *engine.Operation {
	req := request(h.t, h.client, key, bodyA)
	req.IsCall = true
	a, _ := dedupetest.EngineOf(h.client).Claim(h.t.Context(), req)
	return a.Operation
}

func (h *callHarness) pay(ctx context.Context, op *engine.Operation) (store.Result, error) {
	_, err := op.Step(ctx, key.Operation, func(context.Context, string) (string, error) {
		h.sentOn = append(h.sentOn, h.Get(key))
		return "re_1", nil
	})
	return store.Result{}, err
}

// wantOneRecordedRequest checks that the operation completed with exactly one provider request, and that the step was
// recorded before the request was sent. It returns the record that a crash during the request would have left behind.
func (h *callHarness) wantOneRecordedRequest() store.Record {
	h.t.Helper()
	if state := h.Get(key).State; len(h.sentOn) != 1 || state != store.StateCompleted {
		h.t.Fatalf("got %d requests and the state %v, want 1 and completed", len(h.sentOn), state)
	}
	if _, marked := h.sentOn[0].InterruptedStep(); !marked {
		h.t.Fatal("the request was sent before its step was recorded")
	}
	return h.sentOn[0]
}

func TestClaimStartsTheStepOfACall(t *testing.T) {
	t.Parallel()
	keyed := reconcile.Lookup(time.Minute, reconcile.SameKey(key.Operation, time.Hour))
	for name, c := range map[string]struct {
		recovery    dedupe.Recovery
		writes      int
		reliesOnKey bool
	}{
		"lookup":             {dedupetest.RecoveryWithoutLookups(), 2, false},
		"keyed step":         {keyed, 2, true},
		"not for AtMostOnce": {dedupe.AtMostOnce(), 3, false},
	} {
		withCall(t, c.recovery, func(h *callHarness) {
			h.claim().Run(h.t.Context(), h.pay)
			reliesOnKey := !h.wantOneRecordedRequest().Downstream.KeyExpiresAt.IsZero()
			if _, writes := h.TakeCallCounts(); writes != c.writes || reliesOnKey != c.reliesOnKey {
				h.t.Errorf("%s: got %d writes, relies on its key: %t; want %d, %t",
					name, writes, reliesOnKey, c.writes, c.reliesOnKey)
			}
		})
	}
}

func TestCallThatSentNoRequestIsRetryable(t *testing.T) {
	t.Parallel()
	for name, attempt := range map[string]func(*callHarness){
		"error": func(h *callHarness) { dedupetest.RunHandler(h.t.Context(), h.claim(), returning(errors.New("no"))) },
		"panic": func(h *callHarness) {
			h.claim().Run(h.t.Context(), func(context.Context, *engine.Operation) (store.Result, error) { panic("no") })
		},
		"canceled before the handler": func(h *callHarness) {
			ctx, stop := context.WithCancel(h.t.Context())
			stop()
			h.claim().Run(ctx, h.pay)
		},
		"canceled before the step": func(h *callHarness) {
			ctx, stop := context.WithCancel(h.t.Context())
			h.claim().Run(ctx, func(ctx context.Context, op *engine.Operation) (store.Result, error) {
				stop()
				return h.pay(ctx, op)
			})
		},
		"claim without a response": func(h *callHarness) {
			h.FailNext(loseResponse, loseRequest, loseRequest)
			h.claim()
		},
		"claim that arrives after its withdrawal": func(h *callHarness) {
			h.FailNext(delayed, loseRequest, loseRequest)
			h.claim()
			h.ApplyDelayedWrites()
		},
		"response arrives after another worker finds the lease expired": func(h *callHarness) {
			op := h.claim()
			time.Sleep(2 * time.Minute)
			h.claim()
			op.Run(h.t.Context(), h.pay)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCall(t, dedupetest.RecoveryWithoutLookups(), func(h *callHarness) {
				attempt(h)
				if rec := h.Get(key); rec.State != store.StateRetryable || rec.MayHaveUnrecordedEffect() ||
					len(rec.Steps) > 0 {
					h.t.Fatalf("got %v with the steps %v, want retryable and not in doubt", rec.State, rec.Steps)
				}
				h.claim().Run(h.t.Context(), h.pay)
				h.wantOneRecordedRequest()
			})
		})
	}
}

// After a slow claim, the step must renew the lease. Otherwise the lease could expire during the provider request and
// leave the outcome unknown.
func TestCallRenewsLeaseAfterSlowClaim(t *testing.T) {
	t.Parallel()
	withCall(t, dedupetest.RecoveryWithoutLookups(), func(h *callHarness) {
		op := h.claim()
		time.Sleep(50 * time.Second)
		if _, err := h.pay(h.t.Context(), op); err != nil { // With no heartbeat, only the step can renew the lease.
			h.t.Fatal(err)
		}
		rec := h.sentOn[0]
		stepRec, _ := rec.InterruptedStep()
		if left, age := time.Until(rec.Lease.LockedUntil), time.Since(stepRec.StartedAt); left != time.Minute ||
			age != 0 {
			h.t.Errorf("got a lease of %v and a step record aged %v, want a minute and 0", left, age)
		}
	})
}
