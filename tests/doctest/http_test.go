package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/idemhttp/retryhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/postgres"
)

// This file contains the code blocks from docs/http.md that are not covered by the idemhttp examples or router tests.

type Payment struct{ Cents int }

type paymentAPI struct {
	charge func(ctx context.Context, downstreamKey string, cents int) (id string, err error)
}

func (s paymentAPI) pay(ctx context.Context, op *dedupe.Operation, p Payment) (string, error) {
	id, err := dedupe.Step(ctx, op, "charge", func(ctx context.Context, downstreamKey string) (string, error) {
		return s.charge(ctx, downstreamKey, p.Cents) // Returns dedupe.Permanent(err) if the card is declined.
	})
	if errors.Is(err, dedupe.ErrDeclined) {
		return "", idemhttp.Fail(http.StatusPaymentRequired, "card_declined", "Try another card.")
	}
	return id, err
}

// newPaymentAPI returns an API whose provider executes the first charge but loses the response.
func newPaymentAPI() (paymentAPI, *keyLog) {
	bank := &keyLog{loses: 1}
	charge := func(_ context.Context, downstreamKey string, _ int) (string, error) {
		return bank.execute(downstreamKey)
	}
	return paymentAPI{charge}, bank
}

type accountKey struct{}

func newAccountMiddleware(t *testing.T, cfg dedupe.Config) *idemhttp.Middleware {
	t.Helper()
	account := func(r *http.Request) string {
		id, _ := r.Context().Value(accountKey{}).(string) // Set by your authentication middleware.
		return id
	}
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{Tenant: account, Dedupe: cfg})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// postPayment posts a payment as tenant "ann" with the idempotency key "order-3".
func postPayment(ctx context.Context, server http.Handler) (status int) {
	ctx = context.WithValue(ctx, accountKey{}, "ann")
	req := httptest.NewRequestWithContext(ctx, http.MethodPost, "/payments", strings.NewReader(`{"cents":4200}`))
	req.Header.Set("Idempotency-Key", "order-3")
	response := httptest.NewRecorder()
	server.ServeHTTP(response, req)
	return response.Code
}

func TestRetryAfterATimeoutSendsTheSameDownstreamKey(t *testing.T) {
	t.Parallel()
	s, bank := newPaymentAPI()
	m, mux := newAccountMiddleware(t, dedupe.Config{}), http.NewServeMux()
	recovery := dedupe.SameKey(24 * time.Hour) // This provider remembers each key for a day.
	mux.Handle("POST /payments", idemhttp.JSON(m, "pay", recovery, http.StatusCreated, s.pay))

	for i, want := range []int{http.StatusInternalServerError, http.StatusCreated, http.StatusCreated} {
		if got := postPayment(t.Context(), mux); got != want {
			t.Errorf("request %d: got status %d, want %d", i+1, got, want)
		}
	}
	if len(bank.keys) != 2 || bank.keys[0] != bank.keys[1] {
		t.Errorf("the provider received keys %q, want the same key twice", bank.keys)
	}
}

// If the client has not retried, the reconciler can find the charge, but only a retry by the client can complete the
// operation.
func TestFoundChargeStaysListedUntilTheClientRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bank := newPaymentAPI()
		m := newAccountMiddleware(t, dedupe.Config{ReconcileGroup: "checkout-api"})
		recovery := reconcile.Lookup(2*time.Minute, reconcile.Step("charge", bank.Find))
		route := idemhttp.JSON(m, "pay", recovery, http.StatusCreated, s.pay)
		postPayment(t.Context(), route)

		reconciler, err := reconcile.New(m.Dedupe(), "pay", recovery, reconcile.Config{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := reconciler.Run(ctx); err != nil {
			t.Fatal(err)
		}

		key := dedupe.Key{Tenant: "ann", Operation: "pay", ID: "order-3"}
		rec, err := engine.FromClient(m.Dedupe()).Load(t.Context(), key)
		if err != nil || !rec.Partial() || rec.Attention.Reasons == 0 {
			t.Errorf("got %+v and %v, want a record that needs attention, with a completed step", rec, err)
		}
		if got := postPayment(t.Context(), route); got != http.StatusCreated || len(bank.keys) != 1 {
			t.Errorf("retry: got status %d after %d charges, want 201 after 1", got, len(bank.keys))
		}
	})
}

func _(req *http.Request, key string, retryLater func(key string) error) error {
	client := &http.Client{Transport: &retryhttp.Transport{}}

	req.Header.Set("Idempotency-Key", key) // Generated with keys.New and saved with the order.
	resp, err := client.Do(req)
	if errors.Is(err, retryhttp.ErrUnknown) {
		return retryLater(key) // The order may have been paid, so don't show it as failed.
	}
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func _(m *idemhttp.Middleware, mux *http.ServeMux, queueURL string) {
	accept := func(ctx context.Context, op *dedupe.Operation, p Payment) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
			err = tx.QueryRow(ctx, `INSERT INTO payments (tenant, key, cents) VALUES ($1, $2, $3) RETURNING id`,
				op.Key().Tenant, op.Key().ID, p.Cents).Scan(&id)
			if err != nil {
				return 0, err
			}
			body := fmt.Appendf(nil, `{"cents":%d}`, p.Cents)
			return id, outbox.Send(ctx, op, dedupe.OutboxMessage{To: queueURL, Key: op.Key().ID, Body: body})
		})
	}
	mux.Handle("POST /payments", idemhttp.JSON(m, "accept-payment", dedupe.AtLeastOnce(), http.StatusAccepted, accept))
}
