package byhand

import (
	"context"
	"fmt"
	"os"
	"sync"
)

// RunConsumerLoop is the hand-written worker pool that the benchmarks compare claimonce with. It receives and handles
// messages until ctx ends. A message that fails stays hidden and is delivered again.
func RunConsumerLoop[M any](
	ctx context.Context, workers int, receive func(context.Context) ([]M, error), handle func(context.Context, M) error,
) {
	received := make(chan M)
	var working, polling sync.WaitGroup
	for range workers {
		working.Go(func() {
			for m := range received {
				if err := handle(context.WithoutCancel(ctx), m); err != nil {
					fmt.Fprintln(os.Stderr, err)
				}
			}
		})
	}
	for range 1 + workers/20 { // A poller brings ten messages with one call, and a worker needs two calls for each.
		polling.Go(func() {
			for ctx.Err() == nil {
				messages, err := receive(ctx)
				if err != nil && ctx.Err() == nil {
					fmt.Fprintln(os.Stderr, err)
				}
				for _, m := range messages {
					received <- m
				}
			}
		})
	}
	polling.Wait()
	close(received)
	working.Wait()
}
