package kafka

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

// CameFrom returns the topic that a dead letter came from, or "" if the letter does not say.
// The source must consume a dead-letter topic. In any other topic, a producer could have forged the answer.
func (s *Source) CameFrom(m *queue.Message) string {
	r, err := s.recordOf("read", m)
	if err != nil || r.past == nil {
		return ""
	}
	return topicOf(r.past.source)
}

// Redrive sends a dead letter back to topic, into the partition of its key, and then acks it here.
// The source must consume a dead-letter topic, in a group of its own and with [OrderNone].
//
// Redrive refuses a letter that came from another topic, because it could run as another operation.
// If the topic was renamed, give its former names too.
//
// The record gets its original headers back, plus Claimonce-Sent and Claimonce-Source, so it keeps its age.
// It also carries m.Identity, unless you clear that.
// The letter stays in the dead-letter topic. Records that are not redriven come again when the group next consumes.
func (s *Source) Redrive(ctx context.Context, m *queue.Message, topic string, formerNames ...string) error {
	const what = "redrive"
	r, err := s.recordOf(what, m)
	if err != nil {
		return err
	}
	if err := s.stillHeld(r); err != nil {
		return fmt.Errorf("kafka: %s message %s: %w", what, m.ID, err)
	}
	if r.past != nil && r.past.fault != nil {
		return fmt.Errorf("kafka: %s message %s: %w: %w", what, m.ID, queue.ErrSetup, r.past.fault)
	}
	if from := s.CameFrom(m); from != "" && from != topic && !slices.Contains(formerNames, from) {
		return fmt.Errorf("kafka: %s message %s: %w: it came from the topic %.249q; send it there, not to %s",
			what, m.ID, queue.ErrSetup, from, topic)
	}
	back := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	if r.past != nil {
		back.Headers = appendHeader(back.Headers, headerSource, r.past.source)
	}
	back.Headers = appendHeader(back.Headers, headerIdentity, m.Identity)
	if t := r.sentAt(); !t.IsZero() {
		back.Headers = appendHeader(back.Headers, headerSent, t.UTC().Format(timeLayout))
	}
	if err := s.side.produce(ctx, back); err != nil {
		return s.explain("redrive to the topic "+topic, err)
	}
	s.copied(r)
	return nil
}
