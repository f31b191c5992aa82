package engine_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

const day = 24 * time.Hour

// A repeatFixture holds an operation whose step "pay" has just paid and lost its response.
type repeatFixture struct {
	t        *testing.T
	bank     *fakebank.Provider
	store    *faultyStore
	client   *dedupe.Client
	recovery dedupe.Recovery
}

// afterLostResponse runs f for both kinds of SameKey. Each is given the key's true lifetime, as the guides advise.
func afterLostResponse(t *testing.T, keyTTL time.Duration, f func(t *testing.T, x repeatFixture)) {
	t.Helper()
	lookups := []reconcile.StepLookup{reconcile.SameKey("pay", keyTTL), reconcile.SameKey("book", keyTTL)}
	for name, recovery := range map[string]dedupe.Recovery{
		"dedupe.SameKey":    dedupe.SameKey(keyTTL),
		"reconcile.SameKey": reconcile.Lookup(time.Second, lookups...),
	} {
		t.Run(name+"/"+keyTTL.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := repeatFixture{t: t, store: &faultyStore{MapStore: newMapStore()}, recovery: recovery}
				x.bank, _ = fakebank.Open(fakebank.Config{KeyBehavior: fakebank.ForgetsKeys, KeyTTL: keyTTL})
				x.client = newClient(t, x.store, recovery, dedupe.Config{})
				_ = x.attempt(func(_ context.Context, key string) (string, error) {
					_, _ = x.bank.Pay(key, "refund")
					return "", errors.New("bad gateway")
				})
				f(t, x)
				if got := x.bank.PaymentCount("refund"); got != 1 {
					t.Errorf("got %d payments, want 1", got)
				}
			})
		})
	}
}

// attempt runs a handler that calls pay in the step "pay", and then runs the step "book".
func (x repeatFixture) attempt(pay func(ctx context.Context, key string) (string, error)) error {
	_, err := dedupe.Do(x.t.Context(), x.client, key, []byte(bodyA), x.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := dedupe.Step(ctx, op, "pay", pay); err != nil {
				return "", err
			}
			return dedupe.Step(ctx, op, "book", func(ctx context.Context, _ string) (string, error) {
				return "entry_1", waitFor(ctx, time.Second)
			})
		})
	return err
}

func waitFor(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// keyMargins returns the time that a repeated request has to arrive, by the key's lifetime.
func keyMargins() map[time.Duration]time.Duration {
	return map[time.Duration]time.Duration{day: 5 * time.Minute, 4 * time.Minute: time.Minute}
}

func TestRepeatDoesNotStartWithinTheMargin(t *testing.T) {
	t.Parallel()
	for keyTTL, margin := range keyMargins() {
		afterLostResponse(t, keyTTL, func(t *testing.T, x repeatFixture) {
			time.Sleep(keyTTL - margin + time.Millisecond)
			err := x.attempt(func(_ context.Context, key string) (string, error) {
				time.Sleep(margin) // A request that is on its way cannot be canceled.
				return x.bank.Pay(key, "refund")
			})
			if !errors.Is(err, dedupe.ErrOutcomeUnknown) {
				t.Errorf("got %v, want ErrOutcomeUnknown", err)
			}
		})
	}
}

// The last repeat takes almost the whole margin to arrive. Its deadline must not affect the handler's next step.
func TestHandlerContinuesAfterRepeatSucceedsLate(t *testing.T) {
	t.Parallel()
	for keyTTL, margin := range keyMargins() {
		afterLostResponse(t, keyTTL, func(t *testing.T, x repeatFixture) {
			time.Sleep(keyTTL - margin - time.Millisecond)
			err := x.attempt(func(_ context.Context, key string) (string, error) {
				time.Sleep(margin)
				return x.bank.Pay(key, "refund")
			})
			if err != nil {
				t.Errorf("got %v, want both steps to complete", err)
			}
		})
	}
}

func TestRepeatIsCanceledWhileItWaitsForARateLimiter(t *testing.T) {
	t.Parallel()
	afterLostResponse(t, day, func(_ *testing.T, x repeatFixture) {
		time.Sleep(day - 20*time.Minute)
		_ = x.attempt(func(ctx context.Context, key string) (string, error) {
			if err := waitFor(ctx, 21*time.Minute); err != nil {
				return "", dedupe.NotCommitted(err)
			}
			return x.bank.Pay(key, "refund")
		})
	})
}

// A client may keep the values of the step's context but ignore its cancellation.
func TestRepeatSendsNoHTTPRequestAfterItsDeadline(t *testing.T) {
	t.Parallel()
	afterLostResponse(t, day, func(t *testing.T, x repeatFixture) {
		time.Sleep(day - 20*time.Minute)
		bank := newPipeBank(t, 1)
		_ = x.attempt(func(ctx context.Context, _ string) (string, error) {
			time.Sleep(16 * time.Minute)
			return "re_1", bank.pay(context.WithoutCancel(ctx))
		})
		bank.wantPayments(t, 0)
	})
}
