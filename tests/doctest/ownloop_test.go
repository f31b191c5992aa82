package doctest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file runs the calls of docs/own-loop.md. Wrong code must do the harm that docs/mistakes.md says.

type handler = func(context.Context, *dedupe.Operation) (string, error)

var refundKey = dedupe.Key{Operation: "refund", ID: "order-17"}

func emptyClient(t *testing.T) *dedupe.Client {
	t.Helper()
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// keyedBank executes each key once, and a request without a key always. Its first response is lost.
type keyedBank struct{ fakeBank }

func (b *keyedBank) Refund(ctx context.Context, key string, r Refund) (string, error) {
	if id, _ := b.FindRefund(ctx, key); key != "" && id != "" {
		return id, nil
	}
	return b.fakeBank.Refund(ctx, key, r)
}

func refundInAStep(bank Bank, r Refund) handler {
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(ctx context.Context, key string) (string, error) {
			return bank.Refund(ctx, key, r)
		})
	}
	return refund
}

func refundInNoStep(bank Bank, r Refund) handler {
	refund := func(ctx context.Context, _ *dedupe.Operation) (string, error) {
		return bank.Refund(ctx, "", r) // Wrong: there is no step, so the bank gets no key.
	}
	return refund
}

func TestSameKeyProtectsOnlyARefundInAStep(t *testing.T) {
	t.Parallel()
	for want, makeHandler := range map[int]func(Bank, Refund) handler{1: refundInAStep, 2: refundInNoStep} {
		bank, client := &keyedBank{*bankThatLosesAResponse()}, emptyClient(t)
		refund := makeHandler(bank, Refund{})
		for range 3 {
			_, _ = dedupe.Do(t.Context(), client, refundKey, []byte(`{}`), dedupe.SameKey(24*time.Hour), refund)
		}
		if bank.Refunds() != want {
			t.Errorf("got %d refunds, want %d", bank.Refunds(), want)
		}
	}
}

// An empty store is what a duplicate meets after its record has expired.
func TestOnlyCreatedAtStopsADuplicateWhoseRecordHasExpired(t *testing.T) {
	t.Parallel()
	ctx, key, body, created := t.Context(), refundKey, []byte(`{}`), time.Now().AddDate(0, -2, 0)
	bank, client := &fakeBank{}, emptyClient(t)
	refund := refundInAStep(bank, Refund{})
	{
		reply, err := dedupe.Do(ctx, client, key, body, dedupe.AtMostOnce(), refund, dedupe.CreatedAt(created))
		if !errors.Is(err, dedupe.ErrOlderThanWindow) || reply.Action != dedupe.ActionDeadLetter ||
			bank.Refunds() != 0 {
			t.Errorf("with the time: got %v and %d refunds, want a dead letter and 0", err, bank.Refunds())
		}
	}
	reply, err := dedupe.Do(ctx, client, key, body, dedupe.AtMostOnce(), refund) // Wrong: the message has no age.
	if err != nil || reply.Action != dedupe.ActionAck || bank.Refunds() != 1 {
		t.Errorf("without the time: got %v and %d refunds, want no error and 1", err, bank.Refunds())
	}
}
