package triage

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// On SQS, a received message is hidden from everyone else until its visibility timeout expires. This file extends that
// timeout while a batch is being read or handled, and releases the messages afterward.

// callsAtOnce is how many messages are extended or released concurrently. The source combines them into batch requests.
const callsAtOnce = 100

// markSettled records that m was acked or nacked, so that the batch no longer extends or releases it.
func (b *DeadLetterBatch) markSettled(m *queue.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.settled[m] = true
}

// heldMessages returns the messages that have not been settled, in order of arrival.
func (b *DeadLetterBatch) heldMessages() []*queue.Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.received), func(m *queue.Message) bool { return b.settled[m] })
}

// hasHoldExpired reports whether the visibility timeout has expired, so that another consumer may have the messages.
func (b *DeadLetterBatch) hasHoldExpired() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.HeldUntil.IsZero() && time.Now().After(b.HeldUntil)
}

// extendVisibilityIfDue keeps the dead letters hidden during a long poll, redrive or discard.
func (b *DeadLetterBatch) extendVisibilityIfDue(ctx context.Context) {
	if !b.startExtension() {
		return
	}
	for chunk := range slices.Chunk(b.heldMessages(), callsAtOnce) {
		// Ignore errors. If a dead letter is no longer held, the attempt to redrive it reports that.
		callConcurrently(ctx, chunk, b.redriver.DeadLetters.Extend)
	}
}

// startExtension reports whether an extension is due. If so, it advances HeldUntil, so that only one caller extends.
func (b *DeadLetterBatch) startExtension() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	r, remaining := b.redriver, time.Until(b.HeldUntil)
	if remaining <= 0 || remaining > r.HoldTime/2 || r.DeadLetters.Describe().VisibilityTimeout == 0 {
		return false
	}
	b.HeldUntil = time.Now().Add(r.HoldTime)
	return true
}

// release nacks the messages, in order within each FIFO group, and calls afterNack for each that it has released. The
// others stay held, so Close tries them again.
func (b *DeadLetterBatch) release(ctx context.Context, messages []*queue.Message, afterNack func()) {
	if b.redriver.HoldTime == 0 || ctx.Err() != nil { // Without a HoldTime, only closing the source releases messages.
		return
	}
	nack := func(ctx context.Context, m *queue.Message) error {
		_, err := b.redriver.DeadLetters.Settle(ctx, m, queue.Settlement{Disposition: queue.Nacked})
		if err == nil {
			b.markSettled(m)
			afterNack()
		}
		return err
	}
	advance, finish := b.client.startProgress(ProgressDeadLettersReleased, int64(len(messages)))
	defer finish()
	for _, round := range splitIntoRounds(messages, func(m *queue.Message) []string { return []string{m.Group} }) {
		for chunk := range slices.Chunk(round, callsAtOnce) {
			advance(callConcurrently(ctx, chunk, nack))
		}
	}
}

// Close releases the remaining dead letters, however many there are, even if ctx is already done. It gives up after at
// most 20 s without progress. It is safe to call more than once.
func (b *DeadLetterBatch) Close(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	// Closing the source releases its messages too, but one request at a time, which is too slow for thousands.
	if held := b.heldMessages(); len(held) > callsAtOnce {
		b.releaseUntilStalled(ctx, held)
	}
	b.received = nil
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return b.redriver.DeadLetters.Close(ctx)
}

// releaseUntilStalled is like release, but gives up if no nack succeeds for callTimeout. Only Close may give up,
// because it cannot be canceled. During a poll, one slow request would leave thousands of messages hidden.
func (b *DeadLetterBatch) releaseUntilStalled(ctx context.Context, messages []*queue.Message) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(callTimeout, cancel)
	defer stalled.Stop()
	b.release(ctx, messages, func() { stalled.Reset(callTimeout) })
}

// callConcurrently makes the call for all messages at once, unless ctx is done. It returns how many calls succeeded.
func callConcurrently(
	ctx context.Context, messages []*queue.Message, call func(context.Context, *queue.Message) error,
) int {
	if ctx.Err() != nil {
		return 0
	}
	var succeeded atomic.Int32
	var wg sync.WaitGroup
	for _, m := range messages {
		wg.Go(func() {
			if call(ctx, m) == nil {
				succeeded.Add(1)
			}
		})
	}
	wg.Wait()
	return int(succeeded.Load())
}
