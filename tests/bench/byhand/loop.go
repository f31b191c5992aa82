package byhand

import (
	"context"
	"fmt"
	"os"
	"sync"
)

// RunConsumerLoop is the hand-written worker pool that serves as a baseline for claimonce. It receives and handles
// messages until ctx is done. A failed message is redelivered when its visibility timeout expires.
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
	for range 1 + workers/20 { // One poll fetches ten messages, and handling them takes 20 calls.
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
