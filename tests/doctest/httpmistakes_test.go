package doctest_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file runs the wrong HTTP routes of docs/mistakes.md. Each must do the harm that the page says.

func userName(r *http.Request) string {
	user, _, _ := r.BasicAuth()
	return user
}

func postPayment(route http.Handler, user string) *httptest.ResponseRecorder {
	req := httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader(`{"cents":4200}`))
	req.SetBasicAuth(user, "")
	req.Header.Set("Idempotency-Key", "order-2")
	response := httptest.NewRecorder()
	route.ServeHTTP(response, req)
	return response
}

func TestOneTenantGivesACustomerAnothersReceipt(t *testing.T) {
	t.Parallel()
	store := memstore.New()
	e, err := idemhttp.New(store, idemhttp.Config{SingleTenant: true}) // Wrong: this API has many customers.
	if err != nil {
		t.Fatal(err)
	}
	route := e.Once("pay", dedupe.AtMostOnce(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "receipt for ", map[string]string{"ann": "Ann", "bob": "Bob"}[userName(r)])
	}))
	postPayment(route, "ann")
	if got := postPayment(route, "bob").Body.String(); got != "receipt for Ann" {
		t.Errorf("Bob got %q, want Ann's receipt", got)
	}
}

func TestClientErrorAfterATimeoutHidesACharge(t *testing.T) {
	t.Parallel()
	e, err := idemhttp.New(memstore.New(), idemhttp.Config{Tenant: userName})
	if err != nil {
		t.Fatal(err)
	}
	bank := &keyLog{loses: 1}
	route := e.Once("pay", dedupe.AtMostOnce(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, err := bank.execute("")
		if err != nil {
			http.Error(w, "the payment failed", http.StatusPaymentRequired) // Wrong: this error may be a timeout.
			return
		}
		w.WriteHeader(http.StatusCreated)
	}))
	postPayment(route, "ann")
	if got := postPayment(route, "ann").Code; got != http.StatusPaymentRequired || len(bank.keys) != 1 {
		t.Errorf("the retry: got status %d after %d charges, want 402 after 1", got, len(bank.keys))
	}
}

func TestMiddlewareAroundARouterRecordsItsRedirect(t *testing.T) {
	t.Parallel()
	e, err := idemhttp.New(memstore.New(), idemhttp.Config{Tenant: userName})
	if err != nil {
		t.Fatal(err)
	}
	router := http.NewServeMux()
	router.Handle("POST /payments/", http.RedirectHandler("/payments", http.StatusMovedPermanently))
	router.HandleFunc("POST /payments", func(http.ResponseWriter, *http.Request) { t.Error("Ann was charged") })
	server := e.Once("pay", dedupe.AtMostOnce(), router) // Wrong: the router's own responses are recorded.

	postPayment(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path += "/"
		server.ServeHTTP(w, r)
	}), "ann")
	if got := postPayment(server, "ann").Code; got != http.StatusUnprocessableEntity {
		t.Errorf("the corrected request: got status %d, want 422", got)
	}
}

func TestTimeOfASignatureLetsAnOldEventRunAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		createdAt := func(r *http.Request, _ []byte) (time.Time, error) {
			return time.Parse(time.RFC3339, r.Header.Get("Signed-At")) // Wrong: each redelivery is signed anew.
		}
		e, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true, Webhook: &idemhttp.WebhookConfig{
			Verify: func(*http.Request, []byte) error {
				return nil
			}, Key: idemhttp.KeyField("/id"), CreatedAt: createdAt,
		}})
		if err != nil {
			t.Fatal(err)
		}
		runs := 0
		route := e.Once("ship", dedupe.AtLeastOnce(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			runs++
			w.WriteHeader(http.StatusNoContent)
		}))
		for range 2 {
			req := httptest.NewRequest(http.MethodPost, "/webhooks", strings.NewReader(`{"id":"evt_1"}`))
			req.Header.Set("Signed-At", time.Now().Format(time.RFC3339))
			route.ServeHTTP(httptest.NewRecorder(), req)
			workertest.AdvanceFakeTime(60 * 24 * time.Hour)
		}
		if runs != 2 {
			t.Errorf("got %d runs, want 2", runs)
		}
	})
}
