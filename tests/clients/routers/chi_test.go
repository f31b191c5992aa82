package routers_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/go-chi/chi/v5"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
)

func TestMiddlewareUnderChi(t *testing.T) {
	t.Parallel()
	testRecipe(t, func(m *idemhttp.Middleware, charge func(*http.Request)) http.Handler {
		pay := func(w http.ResponseWriter, r *http.Request) {
			charge(r)
			switch chi.URLParam(r, "order") {
			case "paid":
				w.Header().Set("Content-Type", "application/json")
				w.WriteHeader(http.StatusCreated)
				fmt.Fprint(w, receipt)
			case "empty":
				w.WriteHeader(http.StatusNoContent)
			case "bare":
				w.WriteHeader(http.StatusOK)
			case "declined":
				http.Error(w, "declined", http.StatusPaymentRequired)
			case "failed":
				http.Error(w, "the bank is down", http.StatusBadGateway)
			case "panic":
				panic("bug")
			}
		}
		router := chi.NewRouter()
		router.Method(http.MethodPost, "/payments/{order}", m.Once("pay", dedupe.AtMostOnce(), http.HandlerFunc(pay)))
		return router
	})
}
