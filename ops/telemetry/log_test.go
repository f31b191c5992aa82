package telemetry_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/telemetry"
)

// Each transition is logged once, with only documented fields and without the raw key.
func TestEachTransitionLogsOneEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var text bytes.Buffer
		h := newHarness(t, telemetry.Config{Logger: slog.New(slog.NewJSONHandler(&text, nil))})
		h.queue.Send(message("secret-key", `{"amount":1}`, "Tenant", "acme"))
		cfg := consumer.Config{Tenant: consumer.TenantAttribute("Tenant")}
		h.work(time.Minute, done, cfg) // Lease renewals change no state, so they must not be logged.
		h.queue.Send(message("secret-key", `{"amount":1}`, "Tenant", "acme"))
		h.work(time.Minute, done, cfg)
		if strings.Contains(text.String(), "secret") {
			t.Errorf("the key is in the log: %s", text.String())
		}
		book, said := read(t, reference), ""
		for line := range strings.Lines(text.String()) {
			var e map[string]any
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				t.Fatal(err)
			}
			said += e["event"].(string) + ": " + e["from"].(string) + " → " + e["to"].(string) + "\n"
			for name := range e {
				if name != slog.TimeKey && name != slog.LevelKey &&
					name != slog.MessageKey && !strings.Contains(book, "`"+name+"`") {
					t.Errorf("%s does not list the field %s", reference, name)
				}
			}
			if e["trace_id"] == nil || e["tenant"] != "acme" {
				t.Errorf("no trace or tenant in %s", line)
			}
		}
		want := "claim: not_seen → in_progress\ncomplete: in_progress → completed\nclaim: completed → completed\n"
		if said != want {
			t.Errorf("got\n%swant\n%s", said, want)
		}
	})
}

func TestEventsHonorLogRawKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var text bytes.Buffer
		h := newHarness(t, telemetry.Config{Logger: slog.New(slog.NewJSONHandler(&text, nil))})
		h.queue.Send(message("order-17", `{"amount":1}`))
		h.work(time.Minute, done, consumer.Config{Dedupe: dedupe.Config{LogRawKeys: true}})
		if got := strings.Count(text.String(), `"key":"order-17"`); got != 2 {
			t.Errorf("got %d events with the raw key, want 2:\n%s", got, &text)
		}
	})
}
