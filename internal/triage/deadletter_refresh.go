package triage

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/queue"
)

// The console holds a batch for minutes and shares it among operators. This file updates such a batch without releasing
// it, because a release would cancel the redrives that other operators are confirming.

// PreviewAgain rereads the records of the given dead letters, which must belong to the batch. It returns a new preview
// for each message whose record or prediction has changed.
func (b *DeadLetterBatch) PreviewAgain(
	ctx context.Context, deadLetters []DeadLetter,
) (map[*queue.Message]DeadLetter, error) {
	previews, err := mapConcurrently(ctx, RateAndProgressOptions{}, deadLetters,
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

// ReceiveMore searches the rest of the dead-letter queue for the given [DeadLetterFilter].Keys and adds the matches to
// b.DeadLetters, which it sorts again. It returns the matches, even with an error.
func (b *DeadLetterBatch) ReceiveMore(ctx context.Context, keys ...string) ([]DeadLetter, error) {
	filter, before := b.filter, len(b.DeadLetters)
	filter.Keys = keys
	filter.Limit += before
	matcher := newDeadLetterMatcher(filter)
	// On Kafka, the batch still holds the messages that did not match earlier, and they will not arrive again.
	passedOver := slices.DeleteFunc(b.heldMessages(), func(m *queue.Message) bool {
		return slices.ContainsFunc(b.DeadLetters, func(l DeadLetter) bool { return l.Message == m })
	})
	b.FilteredOut -= len(passedOver) // addSelected counts them again.
	_, err := b.addSelected(ctx, matcher, passedOver)
	if err == nil {
		var unmatched []*queue.Message
		unmatched, err = b.receive(ctx, matcher, func(int) {})
		b.release(ctx, unmatched, func() {})
	}
	b.findSharedTopics(ctx, b.DeadLetters[before:])
	added := slices.Clone(b.DeadLetters[before:])
	b.restoreMessageGroupOrder()
	return added, err
}
