package shop

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// crashingStore simulates an API server that crashes after claiming a key: it stores the claim but never the outcome.
type crashingStore struct{ store.Store }

func (c crashingStore) CompareAndSwap(
	ctx context.Context, key store.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if next.State != store.StateInProgress {
		return store.Record{}, errors.New("crashed")
	}
	return c.Store.CompareAndSwap(ctx, key, e, next)
}

// The API has no reconciler, so an unknown outcome would leave the order pending forever.
func TestInvalidOrderIsStillRejectedAfterAPICrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, records := Shop{Customer: func(*http.Request) string { return "ann" }}, memstore.New()
		order := func(records store.Store) string {
			mux, _, err := s.routes(records, dedupe.Config{})
			if err != nil {
				t.Fatal(err)
			}
			r := httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader(`{"item":"tea"}`))
			r.Header.Set("Idempotency-Key", "order-1")
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, r)
			return w.Body.String()
		}
		order(crashingStore{records})
		rec, err := records.Load(t.Context(), store.Key{Tenant: "ann", Operation: operationAccept, ID: "order-1"})
		if err != nil || rec.State != store.StateInProgress {
			t.Fatalf("after the crash: got %s and %v, want an in-progress record", rec.State, err)
		}
		time.Sleep(2 * time.Minute)
		if got := order(records); !strings.Contains(got, "unknown_item") {
			t.Errorf("got %s, want unknown_item", got)
		}
	})
}

// The page lets the customer order again only after "paid" or "failed", so neither status may be reported while the
// outcome of the charge is uncertain.
func TestStatusIsFailedOnlyIfNothingWasCharged(t *testing.T) {
	t.Parallel()
	s := Shop{Customer: func(*http.Request) string { return "ann" }}
	records := memstore.New()
	mux, _, apiErr := s.routes(records, dedupe.Config{})
	worker, workerErr := dedupe.NewClient(records, dedupe.Config{})
	if err := errors.Join(apiErr, workerErr); err != nil {
		t.Fatal(err)
	}
	for order, c := range map[string]struct {
		bank error
		want string
	}{
		"charged":  {nil, `{"status":"paid","receipt":"ch_1"}`},
		"declined": {dedupe.Permanent(errors.New("no funds")), `{"status":"failed"}`},
		"timeout":  {context.DeadlineExceeded, `{"status":"confirming"}`},
		"stopped":  {context.DeadlineExceeded, `{"status":"terminated"}`},
		"not-sent": {dedupe.NotCommitted(errors.New("connection refused")), `{"status":"pending"}`},
	} {
		key := dedupe.Key{Tenant: "ann", Operation: operationCharge, ID: order}
		charge := func(context.Context, string) (string, error) { return "ch_1", c.bank }
		_, _ = dedupe.Do(t.Context(), worker, key, []byte("{}"), dedupe.AtMostOnce(), // The outcome is checked below.
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				return dedupe.Step(ctx, op, operationCharge, charge) // This mirrors the worker's consumer.Call.
			})
		if order == "stopped" {
			terminate(t, worker, key)
		}
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/payments/"+order, nil))
		if got := strings.TrimSpace(w.Body.String()); got != c.want {
			t.Errorf("%s: got %s, want %s", order, got, c.want)
		}
	}
}

func terminate(t *testing.T, client *dedupe.Client, key dedupe.Key) {
	t.Helper()
	rec, err := (&admin.Client{Dedupe: client}).Load(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	operator := admin.Client{Dedupe: client, AuditSink: &audit.Memory{}}
	_, err = operator.Decide(t.Context(), rec, admin.Decision{
		Action: admin.ActionTerminate, Revision: rec.Revision, Verified: true,
		By: admin.Actor{Name: "ann", Reason: "paid by check"},
	})
	if err != nil {
		t.Fatal(err)
	}
}
