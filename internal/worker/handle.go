package worker

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Handle runs and settles one batch that the caller has received from source. It differs from [Worker.Run] as follows:
//
//   - It neither receives from the source nor closes it. It calls only the processor's Accept method.
//   - It does not wait for a store or provider that is down. It nacks the message for 15 s to an hour, so that
//     five receives outlast an outage of an hour, and a hundred one of a day.
//   - When ctx ends, the handlers' contexts end at once. If ctx has a deadline, the stop comes Drain before that, or
//     after two thirds of the time if that is later.
//
// No goroutine outlives the call, unless a handler, store or source still hangs after ctx has ended and Grace is over.
// After an error, no message was touched.
func Handle(ctx context.Context, source queue.Source, p Processor, cfg Config, messages []*queue.Message) error {
	if i := slices.Index(messages, nil); i >= 0 {
		return fmt.Errorf("message %d of the batch is nil", i)
	}
	w, err := New(source, p, cfg)
	if err != nil {
		return err
	}
	w.finite = true
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	starting := ctx
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		starting, cancel = context.WithDeadline(ctx, deadline.Add(-min(w.cfg.Drain, time.Until(deadline)/3)))
		defer cancel()
	}
	w.begin(starting)
	w.accept(messages, 0)
	w.background.Go(func() {
		w.unsettled.Wait()
		stop()
	})
	<-ctx.Done()
	w.drain(0)
	return nil
}
