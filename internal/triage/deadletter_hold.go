package triage

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// extendVisibilityIfDue keeps the dead letters hidden during a long redrive. Once a dead letter's visibility timeout
// expires, another consumer may have received it, so Send rejects it.
func (b *DeadLetterBatch) extendVisibilityIfDue(ctx context.Context) {
	r := b.redriver
	if remaining := time.Until(b.HeldUntil); remaining <= 0 || remaining > r.HoldTime/2 ||
		r.DeadLetters.Describe().VisibilityTimeout == 0 {
		return
	}
	b.HeldUntil = time.Now().Add(r.HoldTime)
	// Ignore errors. Extend always fails for dead letters that were already sent, and if any other is no longer held,
	// the attempt to redrive it reports that.
	runConcurrentlyInBatches(b.DeadLetters, func(l DeadLetter) { _ = r.DeadLetters.Extend(ctx, l.Message) })
}

// Close releases the remaining dead letters. It tries for up to 10 s, even if ctx is already done. It is safe to call
// more than once.
func (b *DeadLetterBatch) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	return b.redriver.DeadLetters.Close(ctx)
}

// nackAll nacks the given dead letters. If a nack fails, the message stays hidden, and closing the batch tries again.
func nackAll(ctx context.Context, r *Redriver, messages []*queue.Message) {
	nack := queue.Settlement{Disposition: queue.Nacked}
	runConcurrentlyInBatches(messages, func(m *queue.Message) { _, _ = r.DeadLetters.Settle(ctx, m, nack) })
}

// runConcurrentlyInBatches invokes call for each item, callsAtOnce at a time, so that the source can batch the
// requests.
func runConcurrentlyInBatches[T any](items []T, call func(T)) {
	for chunk := range slices.Chunk(items, callsAtOnce) {
		var wg sync.WaitGroup
		for _, item := range chunk {
			wg.Go(func() { call(item) })
		}
		wg.Wait()
	}
}
