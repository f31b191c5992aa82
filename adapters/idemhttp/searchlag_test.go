package idemhttp_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestRetryAfterCoversTheWaitButAnEarlierRetryFindsThePayment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
		basetest.Must(t, err)
		shows, calls := false, 0
		recovery := reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
			return "ch_1", shows, nil
		})
		route := idemhttp.JSON(m, "pay", recovery, http.StatusCreated,
			func(ctx context.Context, op *dedupe.Operation, _ struct{}) (string, error) {
				return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
					calls++
					return "", context.DeadlineExceeded
				})
			})
		post := func() *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("{}"))
			r.Header.Set("Idempotency-Key", "k")
			route.ServeHTTP(w, r)
			return w
		}
		post()
		time.Sleep(186 * time.Second) // The first lookup is due.
		basetest.WantEqual(t, "Retry-After", post().Header().Get("Retry-After"), "3600")
		time.Sleep(20 * time.Minute)
		basetest.WantEqual(t, "Retry-After later", post().Header().Get("Retry-After"), "2400")
		time.Sleep(time.Minute)
		shows = true
		basetest.WantEqual(t, "status", post().Code, http.StatusCreated)
		basetest.WantEqual(t, "calls", calls, 1)
	})
}
