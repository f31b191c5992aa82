package byhand

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"
)

// Loop receives and handles messages until ctx ends. A message that fails stays hidden and is delivered again.
func Loop[M any](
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

// DeleteInBatches passes receipt handles to remove, up to ten at a time, until the channel is closed. Batches overlap,
// so that slow calls do not limit the throughput.
func DeleteInBatches(handles <-chan string, remove func([]string)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	tick := time.NewTicker(flush)
	defer tick.Stop()
	var waiting []string
	for open := true; open; {
		var handle string
		select {
		case handle, open = <-handles:
			if !open {
				break
			}
			if waiting = append(waiting, handle); len(waiting) < batch {
				continue
			}
		case <-tick.C:
		}
		if full := waiting; len(full) > 0 {
			calls.Go(func() { remove(full) })
			waiting = nil
		}
	}
}
