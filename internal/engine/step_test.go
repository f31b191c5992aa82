package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// step runs a step whose function returns the error end. It returns the step's downstream key, or "" if the function
// was not called.
func step(ctx context.Context, op *dedupe.Operation, name string, end error) (key string, err error) {
	_, err = dedupe.Step(ctx, op, name, func(_ context.Context, k string) (string, error) {
		key = k
		return "id", end
	})
	return key, err
}

// completeStep runs a successful step outside a handler, so the lease is not renewed in the background.
func completeStep(ctx context.Context, op *engine.Operation, name string) (key string, err error) {
	return step(ctx, engine.WrapOpaque[dedupe.Operation](op), name, nil)
}

var errNotNow = dedupe.NotCommitted(errors.New("not now"))

func TestRetriedStepReusesItsKeyAndRecord(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			first, _ := step(ctx, op, "charge", errNotNow)
			time.Sleep(10 * time.Second)
			if again, _ := step(ctx, op, "charge", nil); first != again || first == "" {
				t.Errorf("got %q, then %q; want the same key", first, again)
			}
			rec := ln.Get(key)
			if len(rec.Steps) != 1 || !rec.Lease.LockedUntil.Equal(rec.Lease.HeartbeatAt.Add(time.Minute)) ||
				!rec.Lease.HeartbeatAt.Equal(rec.Lease.ClaimedAt.Add(10*time.Second)) {
				t.Errorf("steps %v, lease to %v; want one step record, lease renewed", rec.Steps, rec.Lease.LockedUntil)
			}
			return nil
		})
	})
}

// A step does not run if the lease can no longer be trusted by the time the store responds.
func TestStartStepRequiresValidLease(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(ln *faultyStore){
		"lease expires before the call": func(ln *faultyStore) {
			ln.SetPersistentFault(loseRequest)
			time.Sleep(56 * time.Second)
			ln.SetPersistentFault(noFault)
			ln.NextDelay = 56 * time.Second
		},
		"response after lease expiry": func(ln *faultyStore) { ln.NextDelay = 56 * time.Second },
		"retry after lease expiry": func(ln *faultyStore) {
			ln.FailNext(loseResponse)
			ln.NextDelay = 56 * time.Second
		},
		"responses lost": func(ln *faultyStore) { ln.SetPersistentFault(loseResponse) },
	} {
		for _, mode := range []string{"marked", "no_rerun"} {
			t.Run(name+", "+mode, func(t *testing.T) {
				bubble(t, byMode[mode], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
					op := claim(t, client, bodyA).Operation
					cut(ln)
					if key, err := completeStep(t.Context(), op, "charge"); err == nil || key != "" {
						t.Errorf("got the key %q, %v; want an error and no effect", key, err)
					}
				})
			})
		}
	}
}

func TestStartStepMakesNoStoreCallInRerunMode(t *testing.T) {
	t.Parallel()
	for wait, want := range map[time.Duration]error{0: nil, 55 * time.Second: dedupe.ErrLeaseExpired} {
		bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
			op := claim(t, client, bodyA).Operation
			ln.TakeCallCounts()
			time.Sleep(wait)
			key, err := completeStep(t.Context(), op, "charge")
			if loads, swaps := ln.TakeCallCounts(); loads+swaps != 0 || !errors.Is(err, want) ||
				(key == "") != (want != nil) {
				t.Errorf("after %v: got %d calls, the key %q and %v; want no call and %v",
					wait, loads+swaps, key, err, want)
			}
		})
	}
}

func TestStartStepRejectsBadNames(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", "a b", strings.Repeat("x", 65), "köln", "a\nb"} {
		op := claim(t, newClient(t, newMapStore(), byMode["marked"], dedupe.Config{}), bodyA).Operation
		if key, err := completeStep(t.Context(), op, name); key != "" || !errors.Is(err, dedupe.ErrMisconfigured) {
			t.Errorf("%q: got the key %q and %v, want ErrMisconfigured", name, key, err)
		}
	}
}

// When a step fails without a side effect, the next write to the record marks it as not started. Running the step again
// marks it as started.
func TestNotCommittedStepDoesNotMakeOutcomeUnknown(t *testing.T) {
	t.Parallel()
	boom := errors.New("boom")
	for name, c := range map[string]struct {
		next     string
		end, err error
		want     store.State
	}{
		"then an error":        {"", nil, boom, store.StateRetryable},
		"then Permanent":       {"", nil, dedupe.Permanent(boom), store.StateFailed},
		"retry in doubt":       {"charge", boom, errNotNow, store.StateUnknown},
		"retry not started":    {"charge", errNotNow, boom, store.StateRetryable},
		"retry completed":      {"charge", nil, nil, store.StateCompleted},
		"fallback in doubt":    {"mail", boom, errNotNow, store.StateUnknown},
		"fallback not started": {"mail", errNotNow, boom, store.StateRetryable},
		"fallback declined":    {"mail", dedupe.Permanent(boom), dedupe.Permanent(boom), store.StateFailed},
	} {
		for _, wait := range []time.Duration{0, time.Minute} { // A minute is long enough for lease renewals.
			bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
				s := inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
					_, _ = step(ctx, op, "charge", errNotNow)
					if c.next != "" {
						_, _ = dedupe.Fallback(ctx, op, c.next, func(context.Context, string) (string, error) {
							time.Sleep(wait)
							return "id", c.end
						})
					}
					time.Sleep(wait)
					return c.err
				})
				if s.State != c.want {
					t.Errorf("%s, with waits of %v: got %v, want %v", name, wait, s.State, c.want)
				}
			})
		}
	}
}

// An Operation's methods are safe to call concurrently with each other and with lease renewal. Run with -race.
func TestOperationIsSafeForConcurrentUse(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		s := inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			var wg sync.WaitGroup
			var turn sync.Mutex
			for i := range 8 {
				wg.Go(func() {
					for range 30 {
						turn.Lock()
						var key string
						_, _ = dedupe.Fallback(ctx, op, fmt.Sprintf("step-%d", i),
							func(_ context.Context, downstreamKey string) (string, error) {
								key = downstreamKey
								return "", errNotNow
							})
						turn.Unlock()
						if key == "" || op.Key() != dedupetest.Key || op.Attempt() != 1 || op.Fence() == 0 {
							t.Error("the operation changed while it ran")
						}
						time.Sleep(time.Second)
					}
				})
			}
			wg.Wait()
			_, err := step(ctx, op, "step-0", nil)
			return err
		})
		if s.State != store.StateCompleted {
			t.Errorf("got %v, want completed", s.State)
		}
	})
}

// A goroutine that outlives its handler must not be able to start a step.
func TestStartStepFailsAfterHandlerReturns(t *testing.T) {
	t.Parallel()
	for mode, recovery := range byMode {
		bubble(t, recovery, dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
			op := claim(t, client, bodyA).Operation
			dedupetest.RunHandler(t.Context(), op, returning(nil))
			key, err := completeStep(t.Context(), op, "charge")
			if key != "" || err == nil || !strings.Contains(err.Error(), "the run has ended") {
				t.Errorf("%s: got the key %q and %v, want a rejection", mode, key, err)
			}
		})
	}
}

// The write that starts a step may be applied even though it returns an error. The step does not run in that case, so
// it must not be left in doubt, and any earlier step must remain completed.
func TestFailedStartStepIsRetryableAndKeepsEarlierSteps(t *testing.T) {
	t.Parallel()
	for _, earlier := range []bool{false, true} {
		for _, f := range []fault{loseResponse, loseRequest} {
			bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
				inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
					if earlier {
						_, _ = step(ctx, op, "reserve", nil)
					}
					ln.SetPersistentFault(f)
					defer ln.SetPersistentFault(noFault)
					_, err := step(ctx, op, "charge", nil)
					return err
				})
				rec := ln.Get(key)
				if rec.State != store.StateRetryable || rec.MayHaveUnrecordedEffect() || rec.Partial() != earlier {
					t.Errorf("earlier step=%t: got %v with steps %v, want retryable", earlier, rec.State, rec.Steps)
				}
			})
		}
	}
}

func TestStepWaitsOutStoreOutageAndStartsWithFreshLease(t *testing.T) {
	t.Parallel()
	for _, f := range []fault{loseResponse, loseRequest} {
		bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
			op := claim(t, client, bodyA).Operation
			ln.SetPersistentFault(f)
			time.AfterFunc(50*time.Second, func() { ln.SetPersistentFault(noFault) })
			if _, err := completeStep(t.Context(), op, "charge"); err != nil {
				t.Fatal(err)
			}
			if left := time.Until(ln.Get(key).Lease.LockedUntil); left < 59*time.Second {
				t.Errorf("the step started with %v left on its lease, want a minute", left)
			}
		})
	}
}

func TestStoreOutageBeforeStepDoesNotCountAsAttempt(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		r := inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			ln.SetPersistentFault(loseRequest)
			time.AfterFunc(10*time.Minute, func() { ln.SetPersistentFault(noFault) })
			_, err := step(ctx, op, "charge", nil)
			return err
		})
		if r.State != store.StateRetryable || r.Record.Retry.Attempt != 0 {
			t.Errorf("got %v after %d attempts, want retryable after none", r.State, r.Record.Retry.Attempt)
		}
	})
}
