package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
)

func (s *Source) deadLetter(ctx context.Context, r *record, m *queue.Message, d queue.Disposal) error {
	if err := s.stillHeld(r); err != nil { // its next owner finds the same record and makes the copy
		return fmt.Errorf("kafka: dead-letter message %s: %w", m.ID, err)
	}
	letter := s.copyOf(r, s.cfg.DeadLetter)
	letter.Headers = appendReason(letter.Headers, d)
	err := s.side.produce(ctx, letter)
	if isTooLarge(err) {
		err = s.side.produce(ctx, s.stubOf(r, d, r.key, r.originalHeaders()))
	}
	if isTooLarge(err) {
		err = s.side.produce(ctx, s.stubOf(r, d, nil, nil))
	}
	if isTooLarge(err) {
		err = fmt.Errorf("%w: even a stub is too large; raise the topic's max.message.bytes", queue.ErrNoDeadLetter)
	}
	if err != nil {
		return s.explain("write to the dead-letter topic "+s.cfg.DeadLetter, err)
	}
	if r.isBatch() {
		s.skipBatch(r)
	}
	s.copied(r)
	return nil
}

func appendReason(all []kgo.RecordHeader, d queue.Disposal) []kgo.RecordHeader {
	all = appendHeader(all, headerReason, d.Reason)
	all = appendHeader(all, headerDetail, bounded(d.Detail))
	all = appendHeader(all, headerIdentity, d.Identity)
	if d.Attempts > 0 {
		all = appendHeader(all, headerAttempts, strconv.Itoa(d.Attempts))
	}
	return appendHeader(all, headerHistory, d.History)
}

// stubOf is a dead letter without the value. It names the record's real position, whatever its headers claim.
func (s *Source) stubOf(r *record, d queue.Disposal, key []byte, headers []kgo.RecordHeader) *kgo.Record {
	rest := &content{offset: r.offset, sent: r.sentAt(), key: key, headers: headers}
	stub := s.copyOf(&record{content: rest, part: r.part}, s.cfg.DeadLetter)
	stub.Headers = appendReason(appendHeader(stub.Headers, headerStub, strconv.Itoa(len(r.value))), d)
	return stub
}

func (s *Source) stillHeld(r *record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return errClosed
	case r.state != out || r.part.left:
		return queue.ErrNotHeld
	}
	return nil
}

// copied finishes a record that has a copy. If its partition was revoked meanwhile, the next owner may copy it again.
func (s *Source) copied(r *record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == out {
		s.finish(r)
	}
}

// copyOf returns the producer's original record, plus headers that name its origin.
func (s *Source) copyOf(r *record, topic string) *kgo.Record {
	c := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	source := r.id() // A redriven record keeps its new id in the Retry topic.
	if topic != s.cfg.Retry {
		source = r.origin()
	}
	c.Headers = appendHeader(c.Headers, headerSource, source)
	c.Headers = appendHeader(c.Headers, headerGroup, s.cfg.Group)
	if t := r.sentAt(); !t.IsZero() {
		c.Headers = appendHeader(c.Headers, headerSent, t.UTC().Format(timeLayout))
	}
	if r.past != nil && r.past.fault != nil { // The copy must be refused too.
		c.Headers = append(c.Headers, r.past.faulty)
	}
	return c
}

func appendHeader(all []kgo.RecordHeader, name, value string) []kgo.RecordHeader {
	if value == "" {
		return all
	}
	return append(all, kgo.RecordHeader{Key: name, Value: []byte(value)})
}

func bounded(s string) string {
	if len(s) <= maxDetail {
		return s
	}
	cut := maxDetail
	for cut > 0 && !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut]
}

// goesToRetry reports whether a record should move to the Retry topic, because its delay is long or too many wait.
func (s *Source) goesToRetry(r *record, delay time.Duration) bool {
	if s.cfg.Retry == "" || delay < time.Second || r.isBatch() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return r.state == out && !r.part.left && !s.closed && (delay > parkFor || s.waitHere() > s.cfg.MaxRecords/4)
}

// waitHere counts the delayed messages in memory, except those from the Retry topic.
func (s *Source) waitHere() (n int) {
	for _, r := range s.parked {
		if !r.part.retries {
			n++
		}
	}
	return n
}

func (s *Source) copyToRetry(ctx context.Context, r *record, d queue.Disposal) error {
	c := s.copyOf(r, s.cfg.Retry)
	c.Headers = appendHeader(c.Headers, headerDue, time.Now().Add(d.Delay).UTC().Format(timeLayout))
	c.Headers = appendHeader(c.Headers, headerReason, d.Reason)
	if r.past != nil { // It may hold the first id of a redriven record.
		c.Headers = appendHeader(c.Headers, headerIdentity, r.past.identity)
	}
	if d.Attempts > 0 {
		c.Headers = appendHeader(c.Headers, headerAttempts, strconv.Itoa(d.Attempts))
	}
	if err := s.side.produce(ctx, c); err != nil {
		return s.explain("write to the Retry topic "+s.cfg.Retry, err)
	}
	s.copied(r)
	return nil
}

// parkFor is how long a message may wait in memory if there is a Retry topic.
const parkFor = 30 * time.Second
