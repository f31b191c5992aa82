package worker_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// loseResponses makes every provider call end with an unknown outcome for the given duration.
func (h *harness) loseResponses(lasts time.Duration) {
	back := time.Now().Add(lasts)
	h.Config.Recovery = dedupe.AtMostOnce()
	h.Handle = workertest.SingleStepHandler(func(context.Context, *dedupe.Operation, order) (string, error) {
		if elapse(50 * time.Millisecond); time.Now().Before(back) {
			return "", errPlain
		}
		return "done", nil
	})
}

func (h *harness) wantProbes(w *workertest.RunningWorker, state string) {
	h.T.Helper()
	for _, path := range []string{"/livez", "/readyz"} {
		got := httptest.NewRecorder()
		request := httptest.NewRequestWithContext(h.T.Context(), http.MethodGet, path, nil)
		consumer.Probes(w.Consumer).ServeHTTP(got, request)
		if got.Code != http.StatusOK || got.Body.String() != "pay: "+state+"\n" {
			h.T.Fatalf("%s: got %d %q, want 200 and %q", path, got.Code, got.Body, state)
		}
	}
}

func TestThrottledWorkerReportsSlowdownAndStaysLive(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		var log basetest.SyncBuffer
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		want := func(w *workertest.RunningWorker, since time.Time, state string, ends int) {
			t.Helper()
			r.wantProbes(w, state)
			if h := w.Health(); !h.SlowedSince.Equal(since) || !h.Operations["pay"].SlowedSince.Equal(since) {
				t.Fatalf("got %+v, want it slowed since %v", h, since)
			}
			if strings.Count(log.String(), `ERROR msg="most outcomes are unknown`) != 1 ||
				strings.Count(log.String(), `INFO msg="the operation is no longer throttled`) != ends {
				t.Fatalf("want the log to show throttling starting once and ending %d times:\n%s", ends, log.String())
			}
		}
		r.loseResponses(12 * time.Minute)
		r.SendMany("k", 70)
		began := time.Now().Add(50 * time.Millisecond)
		w := r.StartWorker()
		defer w.Stop()
		for range 24 {
			elapse(29 * time.Second)
			want(w, began, "slowed by unknown outcomes", 0)
		}
		elapse(2 * time.Minute)
		want(w, time.Time{}, "ok", 1)
	})
}

func TestSlowdownEndsAfterIdlePeriod(t *testing.T) {
	inBubble(t, func(_ *testing.T, h *harness) {
		h.loseResponses(time.Minute)
		h.SendMany("k", 5)
		w := h.StartWorker()
		defer w.Stop()
		elapse(14 * time.Minute)
		h.wantProbes(w, "slowed by unknown outcomes")
		elapse(2 * time.Minute)
		h.wantProbes(w, "ok")
	})
}

func TestUnknownOutcomesDoNotThrottleWorkerWithLookup(t *testing.T) {
	inBubble(t, func(_ *testing.T, h *harness) {
		h.loseResponses(time.Minute)
		h.UseLookup(workertest.FixedLookup(true, nil))
		h.SendMany("k", 40)
		w := h.StartWorker()
		defer w.Stop()
		elapse(2 * time.Second)
		h.WantState("k39", store.StateUnknown)
		h.wantProbes(w, "ok")
	})
}

func TestUnknownOutcomesDoNotThrottleHandleBatch(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 1
		h.loseResponses(time.Minute)
		h.SendMany("k", 10)
		msgs, _, _ := h.Queue.TakeVisible(10)
		began := time.Now()
		if _, err := h.NewConsumer().HandleBatch(t.Context(), msgs); err != nil || time.Since(began) > time.Second {
			t.Errorf("got %v after %v, want no pause", err, time.Since(began))
		}
		h.WantState("k9", store.StateUnknown)
	})
}

func TestUnknownOutcomesFromRebalanceDoNotThrottleWorker(t *testing.T) {
	onExclusiveQueue(t, func(_ *testing.T, h *harness) {
		revoked := make(chan struct{})
		h.Source = workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}
		h.Config.Recovery, h.Handle = dedupe.AtMostOnce(), workertest.SlowHandler(time.Minute)
		h.SendMany("k", 10)
		w := h.StartWorker()
		defer w.Stop()
		elapse(time.Second)
		close(revoked)
		elapse(time.Second)
		h.WantState("k9", store.StateUnknown)
		h.wantProbes(w, "ok")
	})
}
