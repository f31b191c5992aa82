package doctest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// This file crash-tests the payment examples in the guides, using each recovery strategy that the guides suggest.

// A recoveryName names one of the strategies listed in docs/refunds.md#choose-a-recovery.
type recoveryName string

const (
	underSameKey    recoveryName = "SameKey"
	underLookup     recoveryName = "Lookup"
	underVoid       recoveryName = "Void"
	underAtMostOnce recoveryName = "AtMostOnce"
)

// newBank returns a fake provider that honors idempotency keys only if the recovery strategy depends on that.
func (r recoveryName) newBank() *keyLog { return &keyLog{honorsKeys: r == underSameKey} }

// forStep returns the recovery for a handler whose only step calls bank.
func (r recoveryName) forStep(step string, bank *keyLog) dedupe.Recovery {
	return map[recoveryName]dedupe.Recovery{
		underSameKey:    dedupe.SameKey(24 * time.Hour),
		underLookup:     reconcile.Lookup(maxLatency, reconcile.Step(step, bank.Find)),
		underVoid:       reconcile.Void(maxLatency, reconcile.Step(step, bank.VoidAndFind)),
		underAtMostOnce: dedupe.AtMostOnce(),
	}[r]
}

// wantOnce checks that the operation completed and that each side effect in counts happened exactly once. Under
// AtMostOnce, it also accepts an unknown outcome as long as no side effect was repeated.
func (r recoveryName) wantOnce(t *testing.T, status consumertest.Status, counts ...int) {
	t.Helper()
	completed := status == consumertest.Completed && slices.Min(counts) == 1
	needsOperator := status == consumertest.Unknown && r == underAtMostOnce
	if slices.Max(counts) > 1 || !completed && !needsOperator {
		t.Errorf("got %s with side effect counts %v, want completed with one of each", status, counts)
	}
}

func forEachRecoveryAndCrash(t *testing.T, test func(*testing.T, *consumertest.Worker, recoveryName)) {
	t.Helper()
	for _, r := range []recoveryName{underSameKey, underLookup, underVoid, underAtMostOnce} {
		t.Run(string(r), func(t *testing.T) {
			consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) { test(t, w, r) })
		})
	}
}

func TestReadmeWorkerPaysOnceUnderEachRecovery(t *testing.T) {
	t.Parallel()
	forEachRecoveryAndCrash(t, func(t *testing.T, w *consumertest.Worker, r recoveryName) {
		bank := r.newBank()
		cfg := oneCallConfig(bank)
		cfg.Recovery = r.forStep("refund", bank)
		status := w.Run(cfg, refundMessage)
		r.wantOnce(t, status, len(bank.keys))
	})
}

func TestBankClientPaysOnceUnderEachRecovery(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	forEachRecoveryAndCrash(t, func(t *testing.T, w *consumertest.Worker, r recoveryName) {
		bank, client := r.newBank(), NewBankClient("http://bank.invalid")
		client.HTTP.Transport = bankTransport{bank}
		cfg := consumer.Config{
			Operation: "refund", Handler: consumer.Call(client.Refund), Recovery: r.forStep("refund", bank),
		}
		status := w.Run(cfg, refundMessage)
		r.wantOnce(t, status, len(bank.keys))
	})
}

// bankTransport handles a BankClient's requests in memory, using each request's reference as the key.
type bankTransport struct{ bank *keyLog }

func (b bankTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	var refund struct{ Reference string }
	if err := errors.Join(json.NewDecoder(req.Body).Decode(&refund), req.Body.Close()); err != nil {
		return nil, err
	}
	id, err := b.bank.execute(refund.Reference)
	if err != nil {
		return nil, err
	}
	response := httptest.NewRecorder()
	_, _ = fmt.Fprintf(response, `{"id":%q}`, id)
	return response.Result(), nil
}

func TestLowBalanceIsPaidOnceOrDeadLetteredUnderEachRecovery(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	decline := provider.Response{Status: http.StatusPaymentRequired, Body: []byte(`{"code":"BALANCE_TOO_LOW"}`)}
	forEachRecoveryAndCrash(t, func(t *testing.T, w *consumertest.Worker, r recoveryName) {
		bank, declinedKey := r.newBank(), ""
		pay := func(_ context.Context, key string, _ Refund) (string, error) {
			if declinedKey == "" || bank.honorsKeys && key == declinedKey {
				declinedKey = key
				return "", classifyLowBalance(decline)(errors.New("status 402"))
			}
			return bank.execute(key)
		}
		cfg := consumer.Config{Operation: "refund", Handler: consumer.Call(pay), Recovery: r.forStep("refund", bank)}
		cfg.MaxAttempts = 4
		status := w.Run(cfg, refundMessage)
		if r == underSameKey && status == consumertest.DeadLettered && len(bank.keys) == 0 {
			return // The key must not change after a crash, so the bank replayed its original decline.
		}
		r.wantOnce(t, status, len(bank.keys))
	})
}

func TestSplitOrderPaysEachLineOnceAfterEveryCrash(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	want := []string{"ann", "bob"}
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		var sent []queue.Message
		sendLine := func(_ context.Context, line Line) error {
			sent = append(sent, consumertest.Message("", line))
			return nil
		}
		w.Run(splitWorker(sendLine), consumertest.Message("order-17", orderOf(want...)))
		bank := &lineItemBank{}
		status := w.Run(lineWorker(bank), sent...)
		if status != consumertest.Completed || !slices.Equal(bank.paid, want) {
			t.Errorf("got %s after paying %v, want completed and %v", status, bank.paid, want)
		}
	})
}
