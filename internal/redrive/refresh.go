package redrive

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
)

// The console holds a batch for minutes and shares it among operators. This file updates such a batch without releasing
// it, because a release would cancel the redrives that other operators are confirming.

// PreviewAgain rereads the records of the given dead letters, which must belong to the batch. It returns a new preview
// for each message whose record or prediction has changed.
func (b *Batch) PreviewAgain(
	ctx context.Context, deadLetters []DeadLetter,
) (map[*queue.Message]DeadLetter, error) {
	previews, err := triage.MapConcurrently(ctx, triage.RateAndProgressOptions{}, deadLetters,
		func(l DeadLetter) (DeadLetter, error) { return b.client.PreviewRedrive(ctx, b.filter, l.Message) })
	if err != nil {
		return nil, err
	}
	var changed []DeadLetter
	for i, old := range deadLetters {
		l := b.assignDestination(previews[i])
		if l.Record.Revision != old.Record.Revision || l.Outcome != old.Outcome || l.CanPayAgain != old.CanPayAgain {
			changed = append(changed, l)
		}
	}
	b.findSharedTopics(ctx, changed) // The poll does not look for the groups of a dead letter that is blocked.
	byMessage := make(map[*queue.Message]DeadLetter, len(changed))
	for _, l := range changed {
		byMessage[l.Message] = l
	}
	return byMessage, nil
}

// ReceiveMore searches the rest of the dead-letter queue for up to limit more dead letters, and adds them to
// b.DeadLetters, which it sorts again. If keys are given, it selects only those; see [Filter].Keys. It
// returns the matches, even with an error.
func (b *Batch) ReceiveMore(ctx context.Context, limit int, keys ...string) ([]DeadLetter, error) {
	filter, before, total := b.filter, len(b.DeadLetters), b.Received()+b.Unread
	filter.Keys = keys
	filter.Limit = before + limit
	matcher := newDeadLetterMatcher(filter)
	b.FilteredOut = 0 // The messages that did not match earlier are read and counted again.
	err := b.addPassedOver(ctx, matcher)
	if err == nil {
		var unmatched []*queue.Message
		unmatched, err = b.receive(ctx, matcher, func(int) {})
		b.release(ctx, unmatched, func() {})
	}
	b.Unread = max(0, total-b.Received())
	b.findSharedTopics(ctx, b.DeadLetters[before:])
	added := slices.Clone(b.DeadLetters[before:])
	b.restoreMessageGroupOrder()
	return added, err
}

// addPassedOver applies filter to the messages that did not match an earlier filter. On Kafka, the batch still holds
// them, so they will not arrive again.
func (b *Batch) addPassedOver(ctx context.Context, filter deadLetterMatcher) error {
	passedOver := slices.DeleteFunc(b.heldMessages(), func(m *queue.Message) bool {
		return slices.ContainsFunc(b.DeadLetters, func(l DeadLetter) bool { return l.Message == m })
	})
	for len(passedOver) > 0 && !filter.IsLimitReached(b) {
		n := min(len(passedOver), filter.Limit-len(b.DeadLetters))
		if _, err := b.addSelected(ctx, filter, passedOver[:n]); err != nil {
			return err
		}
		passedOver = passedOver[n:]
	}
	return nil
}
