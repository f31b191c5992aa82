package consumer_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

func TestUSR21_ForeignDrainingErrorHasABackoff(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.ran("k") > 1 {
				return "done", nil
			}
			return "", fmt.Errorf("another worker: %w", dedupe.ErrDraining)
		}
		r.queue.send(message("k", `{"amount":1}`))
		r.work(time.Minute)
		if got := r.first("m-k").Delay; got == 0 {
			t.Error("got no delay, want a back-off")
		}
	})
}

func TestUSR21_LedgerCopiesItsHeaders(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		headers := []string{"X-Receipt"}
		r.cfg.Ledger.ReplayHeaders = headers
		handle := func(context.Context, *dedupe.Operation, order) (dedupe.Result, error) {
			return dedupe.Result{Headers: map[string]string{"X-Receipt": "1", "Set-Cookie": "session=1"}}, nil
		}
		c, err := consumer.New(operation, r.queue, r.store, consumer.JSON(handle), r.cfg)
		if err != nil {
			t.Fatal(err)
		}
		headers[0] = "Set-Cookie" // New refuses this name.
		r.queue.send(message("k", `{"amount":1}`))
		w := startWorker(t, c)
		elapse(time.Second)
		w.stop()
		if got := r.store.record(keyOf("k")).Result.Headers; len(got) != 1 || got["X-Receipt"] != "1" {
			t.Errorf("got headers %v, want X-Receipt only", got)
		}
	})
}
