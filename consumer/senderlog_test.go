package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
)

func TestSendersErrorIsLoggedWithoutItsText(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log page
		r.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.cfg.Observe = func(_ context.Context, e consumer.Event) { fmt.Fprintln(&log, e.Err) }
		r.cfg.Ledger.Sender = outbox.SendFunc(func(_ context.Context, d store.Dispatch) error {
			return fmt.Errorf("the broker refuses %s of %s", d.Messages[0].Body, d.Key.ID)
		})
		r.handle = replies
		r.queue.send(message("order-of-ann", `{"amount":1}`))
		r.work(10 * time.Second)
		got := log.String()
		if strings.Contains(got, "paid") || strings.Contains(got, "order-of-ann") ||
			!strings.Contains(got, "*errors.errorString") {
			t.Errorf("got the log %s, want the error's type, and neither payload nor key", got)
		}
	})
}
