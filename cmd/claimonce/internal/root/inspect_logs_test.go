package root_test

import (
	"log/slog"
	"regexp"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// A message that is rejected before its claim has log lines, but no record.
func TestInspectShowsTextThatIsInTheLogEvenWithoutARecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		var text, json basetest.SyncBuffer
		s := newRefundApp(h)
		s.down = true
		s.change = func(c *consumer.Config) {
			c.Logger = slog.New(slog.NewMultiHandler(slog.NewTextHandler(&text, nil), slog.NewJSONHandler(&json, nil)))
		}
		s.send("order-1")
		s.put(s.queue, "not JSON", "Idempotency-Key", "order-2")
		s.work(time.Minute)
		for key, exit := range map[string]int{"order-1": exitOK, "order-2": exitNotFound} {
			out := h.exec("inspect -o refund -t acme "+key, exit)
			shown := regexp.MustCompile(`search logs for +(\w+)`).FindStringSubmatch(out)
			if shown == nil {
				t.Fatalf("got\n%s\nwant the text to search the logs for", out)
			}
			wantTexts(t, text.String(), shown[1])
			wantTexts(t, json.String(), shown[1])
		}
	})
}
