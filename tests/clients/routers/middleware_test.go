package routers_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// A recipe mounts a handler at POST /payments/{order}. The handler calls charge and then simulates the outcome named by
// {order}.
type recipe func(m *idemhttp.Middleware, charge func(*http.Request)) http.Handler

const (
	pending = "409 outcome_pending"
	receipt = `{"id":"ch_1"}`
)

// responses maps each order to the expected responses to the first request and to its retry.
var responses = map[string][2]string{
	"paid":        {"201", "201 replayed"},
	"empty":       {"204", "204 replayed"},
	"bare":        {"200", "200 replayed"},
	"silent":      {pending, pending},
	"declined":    {"402", "402 replayed"},
	"failed":      {"502", pending},
	"no-response": {pending, pending},
	"unencodable": {"", pending}, // The receipt cannot be encoded. Any error status is accepted.
	"panic":       {"500 handler_failed", pending},
}

func newMiddleware(t *testing.T) *idemhttp.Middleware {
	t.Helper()
	m, err := idemhttp.New(memstore.New(), idemhttp.Config{
		SingleTenant: true,
		Dedupe:       dedupe.Config{Logger: slog.New(slog.DiscardHandler)},
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func testRecipe(t *testing.T, mount recipe) {
	for order, want := range responses {
		charges := 0
		router := mount(newMiddleware(t), func(r *http.Request) {
			if charges++; idemhttp.Operation(r) == nil {
				t.Errorf("%s: got no operation in the handler, want one", order)
			}
		})
		first, retry := post(router, order), post(router, order)
		if got := summary(first); got != want[0] && (want[0] != "" || first.Code < 400) {
			t.Errorf("%s: got %q (%s), want %q", order, got, first.Body, want[0])
		}
		if got := summary(retry); got != want[1] || charges != 1 {
			t.Errorf("%s: the retry got %q after %d charges, want %q after 1", order, got, charges, want[1])
		}
		for _, w := range []*httptest.ResponseRecorder{first, retry} {
			body, kind := strings.TrimSpace(w.Body.String()), w.Result().Header.Get("Content-Type")
			if order == "paid" && (body != receipt || !strings.HasPrefix(kind, "application/json")) {
				t.Errorf("got %s as %q, want %s as JSON", body, kind, receipt)
			}
		}
	}
}

func post(router http.Handler, order string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/payments/"+order, strings.NewReader("{}"))
	r.Header.Set("Idempotency-Key", order)
	router.ServeHTTP(w, r)
	return w
}

func summary(w *httptest.ResponseRecorder) string {
	header := w.Result().Header
	text := strings.TrimSpace(fmt.Sprint(w.Code, " ", header.Get("Idempotency-Problem")))
	if header.Get("Idempotent-Replayed") == "true" {
		text += " replayed"
	}
	return text
}
