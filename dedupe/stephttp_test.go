package dedupe_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

func TestEdgeStoresNo402WhileAStepIsInDoubt(t *testing.T) {
	t.Parallel()
	inEachWorld(t, func(t *testing.T, w *world) {
		e, err := edge.New(w.line, edge.Config{
			OneTenant: true,
			Ledger:    dedupe.Config{Logger: slog.New(slog.DiscardHandler)},
		})
		if err != nil {
			t.Fatal(err)
		}
		w.faults["debit"] = []string{"timeout"}
		h := edge.JSON(e, "pay", w.recovery, 201,
			func(ctx context.Context, op *dedupe.Operation, _ struct{}) (dedupe.Result, error) {
				if len(w.effects) > 0 { // the balance is too low now
					return dedupe.Result{Status: 402, Body: []byte("no funds")}, nil
				}
				_, err := w.step(ctx, op, "debit")
				return dedupe.Result{}, err
			})
		for range 2 {
			r, got := httptest.NewRequest(http.MethodPost, "/pay", strings.NewReader("{}")), httptest.NewRecorder()
			r.Header.Set("Idempotency-Key", "k-1234567890123456")
			r.Header.Set("Content-Type", "application/json")
			if h.ServeHTTP(got, r); got.Code == 402 {
				t.Errorf("the client got 402 %q after the effects %v", got.Body, w.effects)
			}
		}
	}, "SameKey")
}

func TestRetryInsideAStepIsLogged(t *testing.T) {
	t.Parallel()
	var paid atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if paid.Add(1) == 1 {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	}))
	defer s.Close()
	var log bytes.Buffer
	rec := once(t, &log, func(ctx context.Context, _ string) (string, error) {
		for { // as a retrying client does
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, s.URL, http.NoBody)
			resp, err := s.Client().Do(req)
			if err != nil {
				return "", err
			}
			if _ = resp.Body.Close(); resp.StatusCode == http.StatusOK {
				return "id", nil
			}
		}
	})
	if paid.Load() != 2 || !strings.Contains(log.String(), "twice") {
		t.Errorf("paid %d times under AtMostOnce; the record is %s and nothing was logged", paid.Load(), rec.State)
	}
}

func once(t *testing.T, log *bytes.Buffer, effect func(context.Context, string) (string, error)) store.Record {
	reg := newRegister()
	l := newLedger(t, reg, dedupe.AtMostOnce(), dedupe.Config{Logger: slog.New(slog.NewTextHandler(log, nil))})
	_, _ = dedupe.Do(t.Context(), l, key, hundred, dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", effect)
		})
	return reg.Get(key)
}
