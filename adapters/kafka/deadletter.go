package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// deadLetter copies a record to the dead-letter topic, and then marks it as done. If the copy is too large, it writes a
// stub instead: a dead letter without the value, whose headers say where the original is.
func (s *Source) deadLetter(
	ctx context.Context, r *recordDelivery, m *queue.Message, settlement queue.Settlement,
) error {
	if err := s.checkStillHeld(r); err != nil { // its next owner finds the same record and makes the copy
		return fmt.Errorf("kafka: dead-letter message %s: %w", m.ID, err)
	}
	dead := s.copyWithOriginHeaders(r, s.cfg.DeadLetter)
	dead.Headers = appendDeadLetterHeaders(dead.Headers, settlement)
	err := s.producer.produce(ctx, dead)
	if isTooLarge(err) {
		err = s.producer.produce(ctx, s.deadLetterStub(r, settlement, r.key, r.originalHeaders()))
	}
	if isTooLarge(err) {
		err = s.producer.produce(ctx, s.deadLetterStub(r, settlement, nil, nil))
	}
	if isTooLarge(err) {
		err = fmt.Errorf("%w: even a stub is too large; raise the topic's max.message.bytes",
			queue.ErrNoDeadLetterQueue)
	}
	if err != nil {
		return s.wrapError("write to the dead-letter topic "+s.cfg.DeadLetter, err)
	}
	if r.isUnreadableBatch() {
		s.skipUnreadableBatch(r)
	}
	s.markForwardedRecordDone(r)
	return nil
}

func appendDeadLetterHeaders(all []kgo.RecordHeader, settlement queue.Settlement) []kgo.RecordHeader {
	for _, a := range dlqmeta.AttributesFor(settlement) {
		all = appendHeader(all, a.Name, a.Value)
	}
	return all
}

// deadLetterStub is a dead letter without the value. It names the record's real location, whatever its headers claim.
func (s *Source) deadLetterStub(
	r *recordDelivery, settlement queue.Settlement, key []byte, headers []kgo.RecordHeader,
) *kgo.Record {
	rest := &recordCopy{offset: r.offset, timestamp: r.sentAt(), key: key, headers: headers}
	stub := s.copyWithOriginHeaders(&recordDelivery{recordCopy: rest, part: r.part}, s.cfg.DeadLetter)
	stub.Headers = appendHeader(stub.Headers, deadletter.AttributeStub, strconv.Itoa(len(r.value)))
	stub.Headers = appendDeadLetterHeaders(stub.Headers, settlement)
	return stub
}

func (s *Source) checkStillHeld(r *recordDelivery) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return errClosed
	case r.state != stateInFlight || r.part.revoked:
		return queue.ErrNotHeld
	}
	return nil
}

// markForwardedRecordDone finishes a record that has a copy.
// If its partition was revoked meanwhile, the next owner may copy it again.
func (s *Source) markForwardedRecordDone(r *recordDelivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == stateInFlight {
		s.finishRecord(r, r.part.tracker.MarkForwarded)
		s.updateCommitMetadataUsage(r.part)
	}
}

// copyWithOriginHeaders returns the producer's original record, plus headers that name its origin.
func (s *Source) copyWithOriginHeaders(r *recordDelivery, topic string) *kgo.Record {
	c := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	source := r.id() // A redriven record keeps its new id in the Retry topic.
	if topic != s.cfg.Retry {
		source = r.originalLocation()
	}
	c.Headers = appendHeader(c.Headers, deadletter.AttributeSource, source)
	c.Headers = appendHeader(c.Headers, deadletter.AttributeGroup, s.cfg.Group)
	if t := r.sentAt(); !t.IsZero() {
		c.Headers = appendHeader(c.Headers, deadletter.AttributeSentAt, dlqmeta.FormatTime(t))
	}
	if r.forwarded != nil && r.forwarded.decodeErr != nil { // The copy must be rejected too.
		c.Headers = append(c.Headers, r.forwarded.badHeader)
	}
	return c
}

func appendHeader(all []kgo.RecordHeader, name, value string) []kgo.RecordHeader {
	if value == "" {
		return all
	}
	return append(all, kgo.RecordHeader{Key: name, Value: []byte(value)})
}

// forwardingHeaders holds what the Claimonce- headers say about a record that a worker has forwarded: to the
// dead-letter topic, to the Retry topic, or back to its own. Any producer can forge them. Handlers never see them.
type forwardingHeaders struct {
	dlqmeta.EarlierCopyAttributes

	original []kgo.RecordHeader // the producer's headers
	source   string             // where the record was, as in refunds/3/1042
	group    string             // the consumer group that made the copy
	dueAt    time.Time          // in the Retry topic, the earliest time to run

	decodeErr error            // why the record must not run: its age is unknown, or its value is missing
	badHeader kgo.RecordHeader // the header that causes decodeErr
	batchEnd  int64            // the offset after the unreadable batch that this record stands for, or 0
}

// parseForwardingHeaders separates our headers from the producer's.
// It returns nil if there are none of ours, as is usual.
//
// Without the time of its first sending, a redriven record would look new, and could run again after the store has
// forgotten its idempotency key.
func parseForwardingHeaders(headers []kgo.RecordHeader) *forwardingHeaders {
	if !slices.ContainsFunc(headers, func(h kgo.RecordHeader) bool { return dlqmeta.IsReservedAttribute(h.Key) }) {
		return nil
	}
	c := &forwardingHeaders{}
	for _, h := range headers {
		if dlqmeta.IsReservedAttribute(h.Key) {
			c.parseHeader(h)
		} else {
			c.original = append(c.original, h)
		}
	}
	return c
}

func (f *forwardingHeaders) parseHeader(h kgo.RecordHeader) {
	value := string(h.Value)
	var err error
	switch {
	case dlqmeta.EqualAttributeName(h.Key, deadletter.AttributeSource):
		f.source = value
	case dlqmeta.EqualAttributeName(h.Key, deadletter.AttributeGroup):
		f.group = value
	case dlqmeta.EqualAttributeName(h.Key, deadletter.AttributeStub):
		f.decodeErr = errDeadLetterStub
		f.badHeader = h
	case dlqmeta.EqualAttributeName(h.Key, deadletter.AttributeDueAt):
		f.dueAt, err = dlqmeta.ParseTime(deadletter.AttributeDueAt, value)
	default:
		err = f.ParseAttribute(h.Key, value)
	}
	if err != nil {
		f.markInvalidTime(h)
	}
}

var errDeadLetterStub = fmt.Errorf("it is a stub: the value was too large or unreadable; %s says where the record is, "+
	"as long as that topic keeps it", deadletter.AttributeSource)

// markInvalidTime keeps the record from running, unless something else does already.
func (f *forwardingHeaders) markInvalidTime(h kgo.RecordHeader) {
	if f.decodeErr != nil {
		return
	}
	f.badHeader = h
	f.decodeErr = fmt.Errorf("the header %s is not a time such as 2026-01-31T12:00:00.000Z; "+
		"correct it, or leave out all headers that begin with %s", h.Key, deadletter.AttributePrefix)
}

// originalHeaders returns the producer's headers.
func (c *recordCopy) originalHeaders() []kgo.RecordHeader {
	if c.forwarded != nil {
		return c.forwarded.original
	}
	return c.headers
}

// DeadLetterAttributes lets [deadletter.Read] see why a record was dead-lettered. The Claimonce- headers say so, but
// they are kept out of the message's attributes. A record of the Retry topic is no dead letter: its headers only
// explain the delay.
func (r *recordDelivery) DeadLetterAttributes() (ours []queue.Attribute) {
	if r.part.isRetryTopic {
		return nil
	}
	for _, h := range r.headers {
		if dlqmeta.IsReservedAttribute(h.Key) {
			ours = append(ours, queue.Attribute{Name: h.Key, Value: slices.Clone(h.Value)})
		}
	}
	return ours
}

// sentAt returns when the record was first sent.
func (c *recordCopy) sentAt() time.Time {
	if c.forwarded != nil && !c.forwarded.SentAt.IsZero() {
		return c.forwarded.SentAt
	}
	return c.timestamp
}

// OriginalTopic returns the topic that a dead letter came from, or "" if its headers do not say.
// The source must consume a dead-letter topic. In any other topic, a producer could have forged the header.
func (s *Source) OriginalTopic(m *queue.Message) string {
	r, err := s.deliveryOf("read", m)
	if err != nil || r.forwarded == nil {
		return ""
	}
	return topicOfLocation(r.forwarded.source)
}

// Redrive sends a dead letter back to topic, and then acks it here. The source must read the dead-letter topic, in a
// group of its own and with [OrderNone]. Unlike claimonce redrive, it does not look at the operation's state first.
//
// The record gets its original key and headers back, and keeps its age and m.Identity. Redrive rejects a dead letter
// that came from another topic, because it could run as another operation. If the topic was renamed, pass its former
// names too.
//
// Kafka cannot delete a dead letter, so only the group's commit remembers that it was sent. Redrive fails without
// sending if that commit is full. Check the error of [Source.Close], which says whether the commit succeeded.
func (s *Source) Redrive(ctx context.Context, m *queue.Message, topic string, formerNames ...string) error {
	const what = "redrive"
	r, err := s.deliveryOf(what, m)
	if err != nil {
		return err
	}
	if err := s.checkStillHeld(r); err != nil {
		return fmt.Errorf("kafka: %s message %s: %w", what, m.ID, err)
	}
	if r.forwarded != nil && r.forwarded.decodeErr != nil {
		return fmt.Errorf("kafka: %s message %s: %w: %w", what, m.ID, queue.ErrMisconfigured, r.forwarded.decodeErr)
	}
	if from := s.OriginalTopic(m); from != "" && from != topic && !slices.Contains(formerNames, from) {
		return fmt.Errorf("kafka: %s message %s: %w: it came from the topic %.249q; send it there, not to %s",
			what, m.ID, queue.ErrMisconfigured, from, topic)
	}
	if !s.canCommitRedrive(r) {
		return fmt.Errorf("kafka: %s message %s: %w", what, m.ID, errTooManyRedriveGaps)
	}
	back := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	if r.forwarded != nil {
		back.Headers = appendHeader(back.Headers, deadletter.AttributeSource, r.forwarded.source)
	}
	back.Headers = appendHeader(back.Headers, deadletter.AttributeIdentity, m.Identity)
	if t := r.sentAt(); !t.IsZero() {
		back.Headers = appendHeader(back.Headers, deadletter.AttributeSentAt, dlqmeta.FormatTime(t))
	}
	if err := s.producer.produce(ctx, back); err != nil {
		if isRecordError(err) {
			err = fmt.Errorf("%w: %w", dlqmeta.ErrRedriveRejected, err)
		}
		return s.wrapError("redrive to the topic "+topic, err)
	}
	s.trackRedrive(r)
	s.markForwardedRecordDone(r)
	return nil
}
