package kafka

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

// Held returns the number and total size of the buffered records. Both are zero once every record has been finished or
// released.
func (s *Source) Held() (records int, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buffered.records, s.buffered.bytes
}

// MemberID returns the source's group member ID, or "" if it has not joined the group yet.
func (s *Source) MemberID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == nil {
		return ""
	}
	id, _ := s.client.GroupMetadata()
	return id
}

// CopyOf returns the copy of r that the source would forward to topic.
func CopyOf(r *kgo.Record, group, topic string) *kgo.Record {
	s := &Source{cfg: Config{Group: group}}
	from := &assignedPartition{topicPartition: topicPartition{r.Topic, r.Partition}}
	return s.copyWithOriginHeaders(&recordDelivery{recordCopy: newRecordCopy(r), part: from}, topic)
}

// ReadBack returns the original headers, source position and send time that the source decodes from a forwarded record.
func ReadBack(r *kgo.Record) (original []kgo.RecordHeader, source string, sent time.Time, fault error) {
	c := newRecordCopy(r)
	if c.forwarded == nil {
		return c.headers, "", c.timestamp, nil
	}
	return c.forwarded.original, c.forwarded.source, c.sentAt(), c.forwarded.decodeErr
}

// Ack settles m as acked.
func (s *Source) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return err
}

// DeadLetter settles m as dead-lettered.
func (s *Source) DeadLetter(ctx context.Context, m *queue.Message, settlement queue.Settlement) error {
	settlement.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, settlement)
	return err
}

// Tune overrides the source's drain timeout and stall threshold. Pass zero to keep the default.
func (s *Source) Tune(drain, stallAfter time.Duration) {
	s.drainTimeoutOverride, s.stallAfter = drain, cmp.Or(stallAfter, s.stallAfter)
}

// ClampDueTime exposes clampDueTime so that a test can check the 12-hour cap without waiting for it, which takes many
// seconds even in fake time.
var ClampDueTime = clampDueTime
