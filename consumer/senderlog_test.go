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
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

func TestSendersErrorIsLoggedWithoutItsText(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var log page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.Config.Observe = func(_ context.Context, e consumer.Event) { fmt.Fprintln(&log, e.Err) }
		r.Config.Ledger.Sender = outbox.SendFunc(func(_ context.Context, d store.Dispatch) error {
			return fmt.Errorf("the broker refuses %s of %s", d.Messages[0].Body, d.Key.ID)
		})
		r.Handle = workertest.Replies
		r.Queue.Send(message("order-of-ann", `{"amount":1}`))
		r.Work(10 * time.Second)
		got := log.String()
		if strings.Contains(got, "paid") || strings.Contains(got, "order-of-ann") ||
			!strings.Contains(got, "*errors.errorString") {
			t.Errorf("got the log %s, want the error's type, and neither payload nor key", got)
		}
	})
}
