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

// deadLetter copies a record to the dead-letter topic and then marks it as done. If the copy is too large, it writes a
// stub instead: a dead letter that omits the value and whose headers point to the original record.
func (s *Source) deadLetter(
	ctx context.Context, r *recordDelivery, m *queue.Message, settlement queue.Settlement,
) error {
	if err := s.checkStillHeld(r); err != nil { // The partition's next owner will dead-letter the record.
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

func appendDeadLetterHeaders(headers []kgo.RecordHeader, settlement queue.Settlement) []kgo.RecordHeader {
	for _, a := range dlqmeta.AttributesFor(settlement) {
		headers = appendHeader(headers, a.Name, a.Value)
	}
	return headers
}

// deadLetterStub builds a dead letter that omits the record's value. The stub points to the record's actual location,
// ignoring any location in the record's headers.
func (s *Source) deadLetterStub(
	r *recordDelivery, settlement queue.Settlement, key []byte, headers []kgo.RecordHeader,
) *kgo.Record {
	stripped := &recordCopy{offset: r.offset, timestamp: r.sentAt(), key: key, headers: headers}
	stub := s.copyWithOriginHeaders(&recordDelivery{recordCopy: stripped, part: r.part}, s.cfg.DeadLetter)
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

// markForwardedRecordDone marks a record as done after it has been copied to another topic. If its partition was
// revoked in the meantime, the next owner may copy it again.
func (s *Source) markForwardedRecordDone(r *recordDelivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == stateInFlight {
		s.finishRecord(r, r.part.tracker.MarkForwarded)
		s.updateCommitMetadataUsage(r.part)
	}
}

// copyWithOriginHeaders returns a copy of the producer's original record, addressed to topic, with added headers that
// identify where it came from.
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

func appendHeader(headers []kgo.RecordHeader, name, value string) []kgo.RecordHeader {
	if value == "" {
		return headers
	}
	return append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
}

// forwardingHeaders holds the parsed Claimonce- headers of a record that was forwarded to the dead-letter topic, to the
// Retry topic, or back to its original topic. Any producer can forge these headers. They are hidden from handlers.
type forwardingHeaders struct {
	dlqmeta.EarlierCopyAttributes

	original []kgo.RecordHeader // the producer's headers
	source   string             // the record's original location, such as refunds/3/1042
	group    string             // the consumer group that made the copy
	dueAt    time.Time          // earliest time at which a record in the Retry topic may run

	decodeErr error            // why the record must not run: its age is unknown, or its value is missing
	badHeader kgo.RecordHeader // the header that caused decodeErr
	batchEnd  int64            // for an unreadable batch's placeholder, the offset after the batch; otherwise 0
}

// parseForwardingHeaders parses the Claimonce- headers and separates them from the producer's headers. It returns nil
// in the common case that there are none.
//
// These headers carry the original send time. Without it, a redriven record would look new and could run again after
// its idempotency key has expired from the store.
func parseForwardingHeaders(headers []kgo.RecordHeader) *forwardingHeaders {
	if !slices.ContainsFunc(headers, func(h kgo.RecordHeader) bool { return dlqmeta.IsReservedAttribute(h.Key) }) {
		return nil
	}
	f := &forwardingHeaders{}
	for _, h := range headers {
		if dlqmeta.IsReservedAttribute(h.Key) {
			f.parseHeader(h)
		} else {
			f.original = append(f.original, h)
		}
	}
	return f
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

var errDeadLetterStub = fmt.Errorf("the message is a stub: the value was too large or unreadable; "+
	"%s points to the original record until it expires", deadletter.AttributeSource)

// markInvalidTime records that h holds an invalid timestamp, which prevents the record from running. An earlier
// decoding error takes precedence.
func (f *forwardingHeaders) markInvalidTime(h kgo.RecordHeader) {
	if f.decodeErr != nil {
		return
	}
	f.badHeader = h
	f.decodeErr = fmt.Errorf("the header %s is not a time such as 2026-01-31T12:00:00.000Z; "+
		"correct it, or remove all headers that begin with %s", h.Key, deadletter.AttributePrefix)
}

// originalHeaders returns the producer's headers.
func (c *recordCopy) originalHeaders() []kgo.RecordHeader {
	if c.forwarded != nil {
		return c.forwarded.original
	}
	return c.headers
}

// DeadLetterAttributes returns the Claimonce- headers, which are omitted from the message's attributes, so that
// [deadletter.Read] can report why the record was dead-lettered. It returns nil for a record in the Retry topic, where
// the headers only explain the delay.
func (r *recordDelivery) DeadLetterAttributes() (attrs []queue.Attribute) {
	if r.part.isRetryTopic {
		return nil
	}
	for _, h := range r.headers {
		if dlqmeta.IsReservedAttribute(h.Key) {
			attrs = append(attrs, queue.Attribute{Name: h.Key, Value: slices.Clone(h.Value)})
		}
	}
	return attrs
}

// sentAt returns when the record was first sent.
func (c *recordCopy) sentAt() time.Time {
	if c.forwarded != nil && !c.forwarded.SentAt.IsZero() {
		return c.forwarded.SentAt
	}
	return c.timestamp
}

// OriginalTopic returns the topic that a dead letter came from, or "" if its headers do not record one. Call it only on
// a source that consumes a dead-letter topic; in any other topic, a producer could have forged the header.
func (s *Source) OriginalTopic(m *queue.Message) string {
	r, err := s.deliveryOf("read", m)
	if err != nil || r.forwarded == nil {
		return ""
	}
	return topicOfLocation(r.forwarded.source)
}

// Redrive sends a dead letter back to topic and then acks it in the dead-letter topic. The source must consume the
// dead-letter topic with a dedicated consumer group and [OrderNone]. Unlike the claimonce redrive command, this method
// does not check the operation's state first.
//
// The record is sent with its original key and headers, and it keeps its age and m.Identity. Redrive rejects a dead
// letter that came from a different topic, because it could run as a different operation. If the topic was renamed,
// pass its previous names as formerNames.
//
// Kafka cannot delete a dead letter, so the group's offset commit is the only record that it was redriven. Redrive
// fails without sending if the commit metadata has no room left. Check the error from [Source.Close] to find out
// whether the commit succeeded.
func (s *Source) Redrive(ctx context.Context, m *queue.Message, topic string, formerNames ...string) error {
	r, rec, err := s.copyForRedrive(m, topic, formerNames)
	if err != nil {
		return err
	}
	if err := s.producer.produce(ctx, rec); err != nil {
		if isRecordError(err) {
			err = fmt.Errorf("%w: %w", dlqmeta.ErrRedriveRejected, err)
		}
		return s.wrapError("redrive to the topic "+topic, err)
	}
	s.trackRedrive(r)
	s.markForwardedRecordDone(r)
	return nil
}

// copyForRedrive returns a dead letter's delivery and the record to send, or the reason why it must not be redriven.
func (s *Source) copyForRedrive(
	m *queue.Message, topic string, formerNames []string,
) (*recordDelivery, *kgo.Record, error) {
	const what = "redrive"
	r, err := s.deliveryOf(what, m)
	if err != nil {
		return nil, nil, err
	}
	if err := s.checkStillHeld(r); err != nil {
		return nil, nil, fmt.Errorf("kafka: %s message %s: %w", what, m.ID, err)
	}
	if r.forwarded != nil && r.forwarded.decodeErr != nil {
		return nil, nil, fmt.Errorf("kafka: %s message %s: %w: %w",
			what, m.ID, queue.ErrMisconfigured, r.forwarded.decodeErr)
	}
	if from := s.OriginalTopic(m); from != "" && from != topic && !slices.Contains(formerNames, from) {
		return nil, nil, fmt.Errorf("kafka: %s message %s: %w: the message came from the topic %.249q; %s",
			what, m.ID, queue.ErrMisconfigured, from, wrongTopicAdvice(m, topic))
	}
	if !s.canCommitRedrive(r) {
		return nil, nil, fmt.Errorf("kafka: %s message %s: %w", what, m.ID, errTooManyRedriveGaps)
	}
	rec := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	if r.forwarded != nil {
		rec.Headers = appendHeader(rec.Headers, deadletter.AttributeSource, r.forwarded.source)
	}
	rec.Headers = appendHeader(rec.Headers, deadletter.AttributeIdentity, m.Identity)
	if t := r.sentAt(); !t.IsZero() {
		rec.Headers = appendHeader(rec.Headers, deadletter.AttributeSentAt, dlqmeta.FormatTime(t))
	}
	return r, rec, nil
}

// wrongTopicAdvice says what to do with a dead letter that did not come from topic.
func wrongTopicAdvice(m *queue.Message, topic string) string {
	if meta, _ := deadletter.Read(m); dlqmeta.IsForeignRetry(meta.Detail) {
		return dlqmeta.ForeignRetryAdvice
	}
	return "send it there, not to " + topic
}
