package e2e_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store/memstore"
)

// A sweptService returns a function that asks it for the same work, which is to call run.
type sweptService func(t *testing.T, run func()) (ask func())

func sweptWorker(recovery dedupe.Recovery) sweptService {
	return func(t *testing.T, run func()) func() {
		t.Helper()
		source := workertest.NewQueue(time.Minute)
		cfg := consumer.Config{
			Source: source, Store: memstore.New(), Operation: "refund", Recovery: recovery,
			Logger: slog.New(slog.DiscardHandler),
			Handler: consumer.Job(func(context.Context, struct{}) error {
				run()
				return nil
			}),
		}
		worker, err := consumer.New(cfg)
		basetest.Must(t, err)
		return func() {
			m := workertest.NewMessage("refund-17", "{}")
			m.SentAt = time.Now()
			source.Send(m)
			messages, _, _ := source.TakeVisible(1)
			_, err := worker.HandleBatch(t.Context(), messages)
			basetest.Must(t, err)
		}
	}
}

func sweptAPI(t *testing.T, run func()) func() {
	t.Helper()
	idem, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true})
	basetest.Must(t, err)
	api := idem.Once("refund", dedupe.AtMostOnce(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		run()
		w.WriteHeader(http.StatusCreated)
	}))
	return func() {
		req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/refunds", strings.NewReader("{}"))
		req.Header.Set("Idempotency-Key", "refund-17")
		api.ServeHTTP(httptest.NewRecorder(), req)
	}
}

func TestWeeklySweepRunsOnlyARepeatableJobAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		service sweptService
		runs    int
	}{
		"a payment":        {sweptWorker(dedupe.AtMostOnce()), 1},
		"an HTTP request":  {sweptAPI, 1},
		"a repeatable job": {sweptWorker(dedupe.AtLeastOnce()), 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			runs := 0
			ask := c.service(t, func() { runs++ })
			for range 9 {
				ask()
				time.Sleep(7 * 24 * time.Hour)
			}
			basetest.WantEqual(t, "runs of "+name, runs, c.runs)
		})
	}
}
