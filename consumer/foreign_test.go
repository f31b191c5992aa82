package consumer_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

func TestUSR21_ForeignDrainingErrorHasABackoff(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.Ran("k") > 1 {
				return "done", nil
			}
			return "", fmt.Errorf("another worker: %w", dedupe.ErrDraining)
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Minute)
		if got := r.First("m-k").Delay; got == 0 {
			t.Error("got no delay, want a back-off")
		}
	})
}

func TestUSR21_LedgerCopiesItsHeaders(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		headers := []string{"X-Receipt"}
		r.Config.Ledger.ReplayHeaders = headers
		handle := func(context.Context, *dedupe.Operation, order) (dedupe.Result, error) {
			return dedupe.Result{Headers: map[string]string{"X-Receipt": "1", "Set-Cookie": "session=1"}}, nil
		}
		c, err := workertest.New(operation, r.Queue, r.Store, consumer.JSON(handle), r.Config)
		if err != nil {
			t.Fatal(err)
		}
		headers[0] = "Set-Cookie" // New refuses this name.
		r.Queue.Send(message("k", `{"amount":1}`))
		w := workertest.StartWorker(t, c)
		elapse(time.Second)
		w.Stop()
		if got := r.Store.Record(keyOf("k")).Result.Headers; len(got) != 1 || got["X-Receipt"] != "1" {
			t.Errorf("got headers %v, want X-Receipt only", got)
		}
	})
}
