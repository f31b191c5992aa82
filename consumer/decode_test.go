package consumer_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// The handler has not run yet, so a problem in the decoder must not make the outcome unknown, even under AtMostOnce.
func TestMessageCompletesAfterATransientProblemInItsDecoder(t *testing.T) {
	t.Parallel()
	outage := errors.New("rpc error: code = Unavailable desc = connection refused")
	for name, c := range map[string]struct {
		firstCall func(context.Context) error
		wantCalls int32
	}{
		"no response":  {func(ctx context.Context) error { return wait(ctx, oneDay) }, 2},
		"gRPC outage":  {func(context.Context) error { return dedupe.RetryAfter(outage, 0) }, 2},
		"wrapped nil":  {func(context.Context) error { return dedupe.RetryAfter(nil, 0) }, 2},
		"late success": {func(context.Context) error { elapse(70 * time.Second); return nil }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				var calls atomic.Int32
				h.Config.Recovery = dedupe.AtMostOnce()
				h.Config.Handler = consumer.Decode(func(ctx context.Context, _ *queue.Message) (order, error) {
					if calls.Add(1) == 1 {
						return order{}, c.firstCall(ctx)
					}
					return order{}, nil
				}, h.CountAndHandle)
				h.Queue.Send(message("k", `{}`))
				h.RunWorkerFor(10 * time.Minute)
				h.WantState("k", store.StateCompleted)
				if calls.Load() != c.wantCalls {
					t.Errorf("got %d calls to the decoder, want %d", calls.Load(), c.wantCalls)
				}
			})
		})
	}
}
