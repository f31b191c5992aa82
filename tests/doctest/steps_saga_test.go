package doctest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// This file runs the sign-up of docs/steps.md.

type SignUp struct{ Customer string }

var signUpMessage = consumertest.Message("sign-up-17", SignUp{Customer: "ann"})

// accountService executes each key once.
type accountService struct{ opened, closed keyLog }

func (a *accountService) Open(_ context.Context, key, _ string) (string, error) {
	return a.opened.executeOnce(key)
}

func (a *accountService) Close(_ context.Context, key, _ string) (string, error) {
	return a.closed.executeOnce(key)
}

func (l *keyLog) executeOnce(key string) (string, error) {
	if slices.Contains(l.keys, key) {
		return "id-" + key, nil
	}
	return l.execute(key)
}

// licenseShop ignores keys.
type licenseShop struct {
	keyLog

	timeouts int // how many more requests never arrive
	declines bool
}

func (s *licenseShop) Buy(_ context.Context, key, _ string) (string, error) {
	switch {
	case s.timeouts > 0:
		s.timeouts--
		return "", errors.New("timeout")
	case s.declines:
		return "", dedupe.Permanent(errors.New("no license for this account"))
	}
	return s.execute(key)
}

func signUp(accounts *accountService, shop *licenseShop) consumer.Config {
	cfg := consumer.Config{Operation: "sign-up"}
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, s SignUp) (string, error) {
		account, err := dedupe.Step(ctx, op, "open", func(ctx context.Context, downstreamKey string) (string, error) {
			return accounts.Open(ctx, downstreamKey, s.Customer)
		})
		if err != nil {
			return "", err
		}
		license, err := dedupe.Step(ctx, op, "buy", func(ctx context.Context, downstreamKey string) (string, error) {
			return shop.Buy(ctx, downstreamKey, account)
		})
		if errors.Is(err, dedupe.ErrDeclined) { // Any other error may hide a license that was bought.
			_, err = dedupe.Step(ctx, op, "close", func(ctx context.Context, downstreamKey string) (string, error) {
				return accounts.Close(ctx, downstreamKey, account)
			})
			return "declined", err
		}
		return license, err
	})
	cfg.Recovery = reconcile.Lookup(maxLatency,
		reconcile.SameKey("open", time.Hour), // This provider remembers a key for an hour.
		reconcile.Step("buy", shop.Find),
		reconcile.SameKey("close", time.Hour),
	)
	return cfg
}

func TestSignUpAtTwoKindsOfProviderHasEachEffectOnce(t *testing.T) {
	t.Parallel()
	for lost := range 2 {
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			accounts, shop := &accountService{opened: keyLog{loses: lost}}, &licenseShop{keyLog: keyLog{loses: lost}}
			end := w.Run(signUp(accounts, shop), signUpMessage)
			opened, closed := len(accounts.opened.keys), len(accounts.closed.keys)
			if end != consumertest.Completed || opened != 1 || len(shop.keys) != 1 || closed != 0 {
				t.Errorf("got %s with %d opened, %d bought and %d closed, want completed, 1, 1 and 0",
					end, opened, len(shop.keys), closed)
			}
		})
	}
}

func TestDeclinedSignUpClosesItsAccountOnce(t *testing.T) {
	t.Parallel()
	accounts := &accountService{closed: keyLog{loses: 1}}
	end := consumertest.New(t).Run(signUp(accounts, &licenseShop{declines: true}), signUpMessage)
	if closed := len(accounts.closed.keys); end != consumertest.Completed || closed != 1 {
		t.Errorf("got %s with %d closed, want completed with 1", end, closed)
	}
}

func TestDeclineAfterNotFoundUndoesNothing(t *testing.T) {
	t.Parallel()
	accounts := &accountService{}
	end := consumertest.New(t).Run(signUp(accounts, &licenseShop{timeouts: 1, declines: true}), signUpMessage)
	if closed := len(accounts.closed.keys); end == consumertest.Completed || closed != 0 {
		t.Errorf("got %s with %d closed, want no completion and 0", end, closed)
	}
}

func TestSagaCompensatesOnceOrWaitsForAnOperatorAfterEveryCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		accounts := &accountService{}
		end := w.Run(signUp(accounts, &licenseShop{declines: true}), signUpMessage)
		opened, closed := len(accounts.opened.keys), len(accounts.closed.keys)
		compensated := end == consumertest.Completed && closed == 1
		needsOperator := end == consumertest.Unknown && closed == 0 // The crash has interrupted the purchase.
		if opened != 1 || (!compensated && !needsOperator) {
			t.Errorf("%s with %d accounts opened and %d closed", end, opened, closed)
		}
	})
}
