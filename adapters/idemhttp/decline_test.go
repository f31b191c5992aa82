package idemhttp_test

import (
	"context"
	"errors"
	"log/slog"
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

func TestDeclineAfterATimeoutReachesTheClientOnceALookupConfirmsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m, err := idemhttp.New(memstore.New(), idemhttp.Config{
			SingleTenant: true, Dedupe: dedupe.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))},
		})
		basetest.Must(t, err)
		// The middleware looks for Fail in the step's error, which must not be blamed on the handler.
		replies := []error{context.DeadlineExceeded, idemhttp.Fail(http.StatusPaymentRequired, "card_expired", "")}
		recovery := reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, nil
		})
		route := idemhttp.JSON(m, "pay", recovery, http.StatusCreated,
			func(ctx context.Context, op *dedupe.Operation, _ struct{}) (string, error) {
				id, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (_ string, err error) {
					err, replies = replies[0], replies[1:]
					return "", err
				})
				if errors.Is(err, dedupe.ErrDeclined) {
					return "", idemhttp.Fail(http.StatusPaymentRequired, err.Error(), "Try another card.")
				}
				return id, err
			})
		postAfter := func(d time.Duration) *httptest.ResponseRecorder {
			time.Sleep(d)
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), "POST", "/", strings.NewReader("{}"))
			r.Header.Set("Idempotency-Key", "k")
			route.ServeHTTP(w, r)
			return w
		}
		postAfter(0)
		basetest.WantEqual(t, "status of the declined retry", postAfter(2*time.Hour).Code, http.StatusConflict)
		basetest.WantEqual(t, "Retry-After", postAfter(186*time.Second).Header().Get("Retry-After"), "3600")
		w := postAfter(time.Hour)
		if w.Code != http.StatusPaymentRequired || !strings.Contains(w.Body.String(), "expired") {
			t.Errorf("got %d %s, want the decline", w.Code, w.Body)
		}
		if strings.Contains(log.String(), "errors.As") {
			t.Errorf("got the log %s, which blames the handler", &log)
		}
	})
}
