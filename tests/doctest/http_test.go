package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/postgres"
)

func TestHTTPPageHasASectionForEachProblem(t *testing.T) {
	t.Parallel()
	files, _ := filepath.Glob("../../adapters/idemhttp/*.go")
	codes := regexp.MustCompile(`(?:nonRetryable|retryable)Problem\([\w.]+,\s"(\w+)"`).
		FindAllStringSubmatch(readCode(t, files...), -1)
	page := read(t, "../../docs/http.md")
	for _, code := range codes {
		if !strings.Contains(page, "\n### "+code[1]+"\n") {
			t.Errorf("got no section for %s, want one", code[1])
		}
	}
	if got := strings.Count(page, "\n### "); got != len(codes) {
		t.Errorf("got %d sections, want %d", got, len(codes))
	}
}

// A reconciler finds the charge of a client that has not come back. Only the client's retry completes the operation.
func TestFoundChargeStaysListedUntilTheClientRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bank, mux := &keyLog{loses: 1}, http.NewServeMux()
		e, err := namedMiddleware(memstore.New(), func(*http.Request) string { return "ann" })
		if err != nil {
			t.Fatal(err)
		}
		charge := func(_ context.Context, key string, _ int) (string, error) { return bank.execute(key) }
		find := func(ctx context.Context, key string) (string, bool, error) {
			return bank.Find(ctx, reconcile.Query{DownstreamKey: key})
		}
		recovery := chargeRoute(e, mux, charge, find)
		post := func() (status int) {
			req := httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader(`{"cents":4200}`))
			req.Header.Set("Idempotency-Key", "order-3")
			response := httptest.NewRecorder()
			mux.ServeHTTP(response, req)
			return response.Code
		}
		post()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := runBesideMiddleware(ctx, e, recovery); err != nil {
			t.Fatal(err)
		}

		key := dedupe.Key{Tenant: "ann", Operation: "pay", ID: "order-3"}
		rec, err := engine.FromClient(e.Dedupe()).Load(t.Context(), key)
		if err != nil || !rec.Partial() || rec.Attention.Reasons == 0 {
			t.Errorf("got %+v and %v, want a listed record with a completed step", rec, err)
		}
		if got := post(); got != http.StatusCreated || len(bank.keys) != 1 {
			t.Errorf("the retry: got status %d after %d charges, want 201 after 1", got, len(bank.keys))
		}
	})
}

// The rest of this file compiles the blocks of http.md that the example of Once does not have.

type Payment struct{ Cents int }

func chargeRoute(
	e *idemhttp.Middleware, mux *http.ServeMux,
	charge func(context.Context, string, int) (string, error), find func(context.Context, string) (string, bool, error),
) dedupe.Recovery {
	pay := func(ctx context.Context, op *dedupe.Operation, p Payment) (string, error) {
		id, err := dedupe.Step(ctx, op, "charge", func(ctx context.Context, key string) (string, error) {
			return charge(ctx, key, p.Cents) // It returns dedupe.Permanent(err) if the card is declined.
		})
		if errors.Is(err, dedupe.ErrDeclined) {
			return "", idemhttp.Fail(http.StatusPaymentRequired, "card_declined", "Try another card.")
		}
		return id, err
	}
	findCharge := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		return find(ctx, q.DownstreamKey)
	}
	recovery := reconcile.Lookup(2*time.Minute, reconcile.Step("charge", findCharge))
	mux.Handle("POST /payments", idemhttp.JSON(e, "pay", recovery, http.StatusCreated, pay))
	return recovery
}

func namedMiddleware(store store.Store, account func(*http.Request) string) (*idemhttp.Middleware, error) {
	e, err := idemhttp.New(store, idemhttp.Config{
		Tenant: account, Dedupe: dedupe.Config{ReconcileGroup: "checkout-api"},
	})
	return e, err
}

func runBesideMiddleware(ctx context.Context, e *idemhttp.Middleware, recovery dedupe.Recovery) error {
	reconciler, err := reconcile.New(e.Dedupe(), "pay", recovery, reconcile.Config{})
	if err != nil {
		return err
	}
	return reconciler.Run(ctx) // Run this beside your server.
}

func _(e *idemhttp.Middleware, mux *http.ServeMux, queueURL string) {
	accept := func(ctx context.Context, op *dedupe.Operation, p Payment) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
			err = tx.QueryRow(ctx, `INSERT INTO payments (tenant, key, cents) VALUES ($1, $2, $3) RETURNING id`,
				op.Key().Tenant, op.Key().ID, p.Cents).Scan(&id)
			if err != nil {
				return 0, err
			}
			body := fmt.Appendf(nil, `{"cents":%d}`, p.Cents) // With id, a rerun after a failover looks like key reuse.
			return id, outbox.Send(ctx, op, dedupe.OutboxMessage{To: queueURL, Key: op.Key().ID, Body: body})
		})
	}
	mux.Handle("POST /payments", idemhttp.JSON(e, "accept-payment", dedupe.AtLeastOnce(), http.StatusAccepted, accept))
}
