package root_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file follows the procedures in docs/http.md for requests whose client has stopped retrying.

const listUnfinished = "list --operation pay --state retryable --older-than 1h"

// A paymentRoute is an HTTP route that charges a card in a step.
type paymentRoute struct {
	middleware          *idemhttp.Middleware
	chargeErr, laterErr error
	charges             int
}

func newPaymentRoute(h *harness, webhook *idemhttp.WebhookConfig) *paymentRoute {
	table, err := dynamo.New(dynamodb.NewFromConfig(h.aws()), "claimonce", dynamo.Config{})
	basetest.Must(h.t, err)
	cfg := idemhttp.Config{SingleTenant: true, Webhook: webhook}
	dedupetest.SlowDownReconciler(&cfg.Dedupe)
	m, err := idemhttp.New(table, cfg)
	basetest.Must(h.t, err)
	return &paymentRoute{middleware: m}
}

func (p *paymentRoute) pay(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
	id, err := dedupe.Step(ctx, op, "charge", func(context.Context, string) (string, error) {
		if p.chargeErr != nil {
			return "", p.chargeErr
		}
		p.charges++
		return "ch_1", nil
	})
	if errors.Is(err, dedupe.ErrDeclined) {
		return "", idemhttp.Fail(http.StatusPaymentRequired, "card_declined", "Try another card.")
	}
	return id, errors.Join(err, p.laterErr)
}

func (p *paymentRoute) wantPost(t *testing.T, status, charges int) (body string) {
	t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(`{"id":"order-1"}`))
	r.Header.Set("Idempotency-Key", "order-1")
	idemhttp.JSON(p.middleware, "pay", dedupe.SameKey(day), http.StatusOK, p.pay).ServeHTTP(w, r)
	if w.Code != status || p.charges != charges {
		t.Fatalf("got status %d after %d charges, want %d after %d", w.Code, p.charges, status, charges)
	}
	return w.Body.String()
}

func startRouteReconciler(ctx context.Context, m *idemhttp.Middleware, recovery dedupe.Recovery) error {
	reconciler, err := reconcile.New(m.Dedupe(), "pay", recovery, reconcile.Config{})
	if err != nil {
		return err
	}
	go func() { _ = reconciler.Run(ctx) }() // Run logs its failures and always returns nil.
	return nil
}

func TestReconcilerListsAChargedRequestWhoseClientStoppedRetrying(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		p := newPaymentRoute(h, nil)
		p.laterErr = errors.New("the database is down")
		p.wantPost(t, http.StatusInternalServerError, 1)
		time.Sleep(25 * time.Hour)
		h.wantText("list", "nothing found")
		h.wantText(listUnfinished, "order-1")
		h.wantText("inspect order-1 -o pay", "#if-the-client-stops-retrying")

		ctx, cancel := context.WithTimeout(t.Context(), 65*time.Minute)
		defer cancel()
		basetest.Must(t, startRouteReconciler(ctx, p.middleware, dedupe.SameKey(day)))
		time.Sleep(70 * time.Minute)
		h.wantText("list", "order-1")
		p.laterErr = nil
		p.wantPost(t, http.StatusOK, 1)
		h.wantText("list", "nothing found")
	})
}

func TestInspectOffersARetryForADeclinedWebhook(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		created := time.Now()
		p := newPaymentRoute(h, &idemhttp.WebhookConfig{
			Verify: func(*http.Request, []byte) error { return nil }, Key: idemhttp.KeyField("/id"),
			CreatedAt: func(*http.Request, []byte) (time.Time, error) { return created, nil },
		})
		p.chargeErr = dedupe.Permanent(errors.New("insufficient funds"))
		p.wantPost(t, http.StatusPaymentRequired, 0)
		time.Sleep(5 * day)
		p.chargeErr = nil
		p.wantPost(t, http.StatusPaymentRequired, 0) // The decline is stored.
		time.Sleep(2 * time.Hour)

		h.wantText(listUnfinished, "order-1")
		h.wantText("inspect order-1 -o pay", "a repeated request alone gets the same answer", "claimonce allow-retry",
			triage.NewOrderWarning, "#if-the-client-stops-retrying")
		h.exec("allow-retry order-1 -o pay --reason funded --yes", 0)
		p.wantPost(t, http.StatusOK, 1)
		p.wantPost(t, http.StatusOK, 1)
	})
}
