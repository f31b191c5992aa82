package redrive

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/bulkcall"
	"github.com/claimonce/claimonce/queue"
)

// On SQS, a received message is hidden from everyone else until its visibility timeout expires. This file extends that
// timeout while a batch is being read or handled, and releases the messages afterward.

// maxConcurrentVisibilityChanges is how many messages are extended or released concurrently. It exceeds
// [bulkcall.MaxConcurrentKeys] because the source combines these calls into batch requests.
const maxConcurrentVisibilityChanges = 100

// markSettled records that m was acked or nacked, so that the batch no longer extends or releases it.
func (b *Batch) markSettled(m *queue.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.settled[m] = true
}

// heldMessages returns the messages that have not been settled, in order of arrival.
func (b *Batch) heldMessages() []*queue.Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.received), func(m *queue.Message) bool { return b.settled[m] })
}

// hasHoldExpired reports whether the visibility timeout has expired, so that another consumer may have the messages.
func (b *Batch) hasHoldExpired() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.HeldUntil.IsZero() && time.Now().After(b.HeldUntil)
}

// extendVisibilityIfDue keeps the dead letters hidden during a long poll, redrive or discard.
func (b *Batch) extendVisibilityIfDue(ctx context.Context) {
	if !b.startExtension() {
		return
	}
	// Ignore errors. If a dead letter is no longer held, the attempt to redrive it reports that.
	callConcurrently(ctx, b.heldMessages(), func(m *queue.Message) { _ = b.redriver.DeadLetters.Extend(ctx, m) })
}

// startExtension reports whether an extension is due. If so, it advances HeldUntil, so that only one caller extends.
func (b *Batch) startExtension() bool {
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
func (b *Batch) release(ctx context.Context, messages []*queue.Message, afterNack func()) {
	if b.redriver.commitsOffsets() || ctx.Err() != nil {
		return
	}
	advance, finish := b.client.startProgress(ProgressDeadLettersReleased, int64(len(messages)))
	defer finish()
	var progressMu sync.Mutex
	callConcurrently(ctx, messages, func(m *queue.Message) {
		if _, err := b.redriver.DeadLetters.Settle(ctx, m, queue.Settlement{Disposition: queue.Nacked}); err != nil {
			return
		}
		b.markSettled(m)
		afterNack()
		progressMu.Lock()
		defer progressMu.Unlock()
		advance(1)
	})
}

// Close releases the remaining dead letters, however many there are, even if ctx is already done. It gives up after at
// most 20 s without progress. It is safe to call more than once.
func (b *Batch) Close(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	// Closing the source releases its messages too, but one request at a time, which is too slow for thousands.
	if held := b.heldMessages(); len(held) > maxConcurrentVisibilityChanges {
		b.releaseUntilStalled(ctx, held)
	}
	b.received = nil
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := b.redriver.DeadLetters.Close(ctx)
	if err != nil && !b.redriver.commitsOffsets() {
		return fmt.Errorf("some dead letters may stay hidden for up to %v: %w", b.redriver.HoldTime, err)
	}
	return err
}

// releaseUntilStalled is like release, but gives up if no nack succeeds for callTimeout. Only Close may give up,
// because it cannot be canceled. During a poll, a brief stall would leave thousands of messages hidden.
func (b *Batch) releaseUntilStalled(ctx context.Context, messages []*queue.Message) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(callTimeout, cancel)
	defer stalled.Stop()
	b.release(ctx, messages, func() { stalled.Reset(callTimeout) })
}

// callConcurrently makes the call for each message until ctx is done, in order within each FIFO group. A slow call
// delays only the rest of its own group.
func callConcurrently(ctx context.Context, messages []*queue.Message, call func(*queue.Message)) {
	groups := splitByGroup(messages)
	r := bulkcall.NewUnpacedRunner(maxConcurrentVisibilityChanges)
	r.Run(ctx, len(groups), nil, func(i int) error {
		for _, m := range groups[i] {
			if ctx.Err() == nil {
				call(m)
			}
		}
		return nil
	})
}

// splitByGroup returns the messages of each FIFO group, in order. A message without a group forms its own.
func splitByGroup(messages []*queue.Message) (groups [][]*queue.Message) {
	indexOf := map[string]int{}
	for _, m := range messages {
		i, ok := indexOf[m.Group]
		if !ok || m.Group == "" {
			i = len(groups)
			indexOf[m.Group] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], m)
	}
	return groups
}
