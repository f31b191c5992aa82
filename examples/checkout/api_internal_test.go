package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/checkout/internal/demo"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store/memory"
)

// The API has no reconciler, so a doubt would leave the order pending for ever.
func TestOrderIsRefusedAfterACrashOfTheAPI(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e, err := newEdge(demo.Env{}, memory.New(), nil)
		if err != nil {
			t.Fatal(err)
		}
		const order = `{"item":"tea"}`
		key := dedupe.Key{Tenant: "ann", Operation: operationAccept, ID: "order-1"}
		ledger, err := ledgertest.Engine(e.Ledger()).With(dedupe.AtLeastOnce())
		if err != nil {
			t.Fatal(err)
		}
		crashed, requestErr := ledger.EdgeRequest(key, http.MethodPost, "/", []byte(order))
		_, err = ledger.Claim(t.Context(), crashed)
		if err := errors.Join(requestErr, err); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)

		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(order))
		r.Header = http.Header{"Cookie": {"checkout_customer=" + key.Tenant}, "Idempotency-Key": {key.ID}}
		edge.JSON(e, operationAccept, dedupe.AtLeastOnce(), http.StatusAccepted, api{}.accept).ServeHTTP(w, r)
		if !strings.Contains(w.Body.String(), "unknown_item") {
			t.Errorf("got %s, want unknown_item", w.Body)
		}
	})
}
