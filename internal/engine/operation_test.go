package engine_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// sleepFor returns a handler that succeeds after d, or fails if its context is canceled first.
func sleepFor(d time.Duration) dedupetest.Handler {
	return func(ctx context.Context, _ *dedupe.Operation) (dedupe.Result, error) {
		select {
		case <-time.After(d):
			return dedupe.Result{}, nil
		case <-ctx.Done():
			return dedupe.Result{}, context.Cause(ctx)
		}
	}
}

func TestLeaseIsRenewedForTenMinutes(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		other := newClient(t, ln.MapStore, byMode["no_rerun"], dedupe.Config{})
		a := claim(t, client, bodyA)
		done := make(chan engine.RunResult, 1)
		go func() { done <- dedupetest.RunHandler(t.Context(), a.Operation, sleepFor(10*time.Minute)) }()
		for range 10*60 - 1 {
			time.Sleep(time.Second)
			wantOutcome(t, claim(t, other, bodyA), outcome.InProgress)
		}
		if s := <-done; s.State != store.StateCompleted || s.Err != nil {
			t.Errorf("got %v, %v; want completed", s.State, s.Err)
		}
		before := ln.Get(key)
		time.Sleep(time.Hour)
		if after := ln.Get(key); after.Revision != before.Revision {
			t.Error("the lease was renewed after the run")
		}
	})
}

// If renewals fail for any reason, the handler is canceled before another worker can take over.
func TestLostLeaseStopsTheHandlerInTime(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]dedupe.Config{
		"defaults":    {},
		"short lease": {Lease: time.Second, MaxClockSkew: 2 * time.Second},
		"long lease":  {Lease: time.Hour, MaxClockSkew: 2 * time.Second},
	} {
		for kind, f := range map[string]fault{"requests lost": loseRequest, "hangs": dedupetest.Hangs} {
			t.Run(name+", "+kind, func(t *testing.T) {
				bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
					a := claim(t, client, bodyA)
					lease := dedupetest.EngineOf(client).Rules().Lease
					ln.SetPersistentFault(f)
					var stopped time.Time
					var cause error
					s := make(chan engine.RunResult, 1)
					go func() {
						s <- dedupetest.RunHandler(t.Context(), a.Operation,
							func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
								<-ctx.Done()
								stopped, cause = time.Now(), context.Cause(ctx)
								ln.SetPersistentFault(noFault)
								return dedupe.Result{}, cause
							})
					}()
					set := <-s
					if !errors.Is(cause, dedupe.ErrLeaseExpired) || !errors.Is(set.HandlerErr, dedupe.ErrLeaseExpired) {
						t.Errorf("cause %v, want %v", cause, dedupe.ErrLeaseExpired)
					}
					end := ln.Get(key).Lease.ClaimedAt.Add(lease)
					if late := stopped.Sub(end); late >= 0 {
						t.Errorf("the handler was canceled %v after its lease expired", late)
					}
				})
			})
		}
	}
}

// A failed lease renewal must not prevent later renewals.
func TestRenewalContinuesAfterErrors(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]fault{
		"requests lost": {loseRequest, loseRequest}, "responses lost": {loseResponse, loseResponse},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
				a := claim(t, client, bodyA)
				ln.FailNext(faults...)
				s := dedupetest.RunHandler(t.Context(), a.Operation, sleepFor(5*time.Minute))
				if s.State != store.StateCompleted || s.HandlerErr != nil {
					t.Errorf("got %v, %v; want completed", s.State, s.HandlerErr)
				}
			})
		})
	}
}

// The lease is still renewed while a canceled handler winds down, so that no other worker runs the operation
// concurrently.
func TestRenewalContinuesUntilCanceledHandlerReturns(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		a := claim(t, client, bodyA)
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(dedupe.ErrDraining) })
		done := make(chan engine.RunResult, 1)
		go func() {
			done <- dedupetest.RunHandler(ctx, a.Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					time.Sleep(3 * time.Minute)
					return dedupe.Result{}, errors.New("stopped")
				})
		}()
		time.Sleep(2 * time.Minute)
		wantOutcome(t, claim(t, client, bodyA), outcome.InProgress)
		if s := <-done; s.State != store.StateRetryable || s.Record.Retry.Attempt != 0 {
			t.Errorf("got %v with attempt %d; want retryable with attempt 0", s.State, s.Record.Retry.Attempt)
		}
	})
}

// A panic or runtime.Goexit terminates only the handler and is treated as an unclassified error.
func TestHandlerPanicOrGoexitBecomesPanicError(t *testing.T) {
	t.Parallel()
	for name, handler := range map[string]dedupetest.Handler{
		"panic": func(context.Context, *dedupe.Operation) (dedupe.Result, error) { panic("card 4111") },
		"nil dereference": func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			var p *int
			return dedupe.Result{Status: *p}, nil
		},
		"goexit": func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			runtime.Goexit()
			return dedupe.Result{}, nil
		},
	} {
		for mode, want := range map[string]store.State{
			"rerun": store.StateRetryable, "marked": store.StateRetryable, "no_rerun": store.StateUnknown,
		} {
			t.Run(name+", "+mode, func(t *testing.T) {
				bubble(t, byMode[mode], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
					s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation, handler)
					if _, ok := errors.AsType[*dedupe.PanicError](s.HandlerErr); !ok {
						t.Errorf("got %v, want a *PanicError", s.HandlerErr)
					}
					if s.State != want || s.Err != nil {
						t.Errorf("got %v, %v; want %v", s.State, s.Err, want)
					}
				})
			})
		}
	}
}

// If the context is canceled before the handler starts, the claim is released without counting an attempt, so that
// shutting down a worker does not use up attempts.
func TestCancellationBeforeStartDoesNotCountAsAttempt(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		a := claim(t, client, bodyA)
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(dedupe.ErrDraining)
		s := dedupetest.RunHandler(ctx, a.Operation, returning(nil))
		if s.State != store.StateRetryable || ln.Get(key).Retry.Attempt != 0 ||
			!errors.Is(s.HandlerErr, dedupe.ErrDraining) {
			t.Errorf("got %v, attempt %d, %v; want retryable, attempt 0, ErrDraining",
				s.State, ln.Get(key).Retry.Attempt, s.HandlerErr)
		}
	})
}

// A handler may run a nested operation. Even if the inner operation never started, the outer one may have taken effect.
func TestOuterOutcomeIsUnknownEvenIfInnerOperationNeverStarted(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		inner := key
		inner.ID = "inner"
		slow := &faultyStore{MapStore: ln.MapStore, NextDelay: 56 * time.Second}
		innerClient := newClient(t, slow, byMode["marked"], dedupe.Config{})
		s := inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			_, err := dedupe.Step(ctx, op, "charge", func(ctx context.Context, _ string) (string, error) {
				_, err := dedupetest.Do(ctx, innerClient, inner, []byte("1"),
					func(context.Context, *dedupe.Operation) (int, error) { return 1, nil })
				return "", err
			})
			if !errors.Is(err, dedupe.ErrLeaseExpired) {
				t.Errorf("the inner operation: got %v, want %v", err, dedupe.ErrLeaseExpired)
			}
			return err
		})
		if s.State != store.StateUnknown {
			t.Errorf("got %v, want unknown because the outer step had started", s.State)
		}
	})
}
