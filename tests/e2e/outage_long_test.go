//go:build long

package e2e_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestHourLongOutageDoesNotDeadLetterOrConsumeAttempts(t *testing.T) {
	for _, n := range []int{1, 40} {
		withAWS(t, func(t *testing.T, r *harness) {
			var log logBuffer
			r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
			o, began := r.StartProviderOutage(time.Hour), time.Now()
			r.aws.setMaxReceives(5)
			r.aws.sendMany("k", n)
			w := r.StartWorker()
			defer w.Stop()
			elapse(30*time.Minute + 7*time.Second) // between two probes
			if h := w.Health(); !errors.Is(h.ProviderErr, errPlain) || h.Waiting != n || !h.Ready() ||
				!h.FailingSince.Equal(began) {
				t.Errorf("got %+v, want a ready worker with %d messages waiting for the provider", h, n)
			}
			o.WantRecovery(n, 700)
			r.aws.wantEmpty()
			if h := w.Health(); h.ProviderErr != nil || h.Waiting != 0 {
				t.Errorf("got %+v, want no provider error and no waiting messages", h)
			}
			for _, want := range []string{"the provider is unavailable", "no longer waiting for the provider"} {
				if got := strings.Count(log.String(), want); got != 1 {
					t.Errorf("the log contains %q %d times, want once", want, got)
				}
			}
		})
	}
}
