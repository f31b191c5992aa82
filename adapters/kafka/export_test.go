package kafka

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

// Held is what the source counts as in its memory: nothing, when all is done or given up.
func (s *Source) Held() (records int, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buffered.records, s.buffered.bytes
}

// MemberID is "" before it joined.
func (s *Source) MemberID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == nil {
		return ""
	}
	id, _ := s.client.GroupMetadata()
	return id
}

// CopyOf is a record as the source copies it to another topic, and ReadBack what it then takes for the original.
func CopyOf(r *kgo.Record, group, topic string) *kgo.Record {
	s := &Source{cfg: Config{Group: group}}
	from := &assignedPartition{topicPartition: topicPartition{r.Topic, r.Partition}}
	return s.copyWithOriginHeaders(&recordDelivery{recordCopy: newRecordData(r), part: from}, topic)
}

func ReadBack(r *kgo.Record) (original []kgo.RecordHeader, source string, sent time.Time, fault error) {
	c := newRecordData(r)
	if c.forwarded == nil {
		return c.headers, "", c.timestamp, nil
	}
	return c.forwarded.original, c.forwarded.source, c.sentAt(), c.forwarded.decodeErr
}

// Ack is short for Settle.
func (s *Source) Ack(ctx context.Context, m *queue.Message) error {
	_, err := s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
	return err
}

// DeadLetter is short for Settle.
func (s *Source) DeadLetter(ctx context.Context, m *queue.Message, d queue.Settlement) error {
	d.Disposition = queue.DeadLettered
	_, err := s.Settle(ctx, m, d)
	return err
}

// Tune changes the source's timing. Zero keeps a value.
func (s *Source) Tune(drain, stallAfter time.Duration) {
	s.drainTimeoutOverride, s.stallAfter = drain, cmp.Or(stallAfter, s.stallAfter)
}

// CredibleDue lets a test skip a wait of twelve hours, which takes many seconds even in fake time.
var CredibleDue = clampDueTime
