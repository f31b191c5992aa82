package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/letter"
	"github.com/claimonce/claimonce/queue"
)

func (s *Source) deadLetter(ctx context.Context, r *record, m *queue.Message, d queue.Disposal) error {
	if err := s.stillHeld(r); err != nil { // its next owner finds the same record and makes the copy
		return fmt.Errorf("kafka: dead-letter message %s: %w", m.ID, err)
	}
	dead := s.copyOf(r, s.cfg.DeadLetter)
	dead.Headers = appendExplanation(dead.Headers, d)
	err := s.side.produce(ctx, dead)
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
	s.finishCopied(r)
	return nil
}

func appendExplanation(all []kgo.RecordHeader, d queue.Disposal) []kgo.RecordHeader {
	for _, a := range letter.Explain(d) {
		all = appendHeader(all, a.Name, a.Value)
	}
	return all
}

// stubOf is a dead letter without the value. It names the record's real location, whatever its headers claim.
func (s *Source) stubOf(r *record, d queue.Disposal, key []byte, headers []kgo.RecordHeader) *kgo.Record {
	rest := &content{offset: r.offset, sent: r.sentAt(), key: key, headers: headers}
	stub := s.copyOf(&record{content: rest, part: r.part}, s.cfg.DeadLetter)
	stub.Headers = appendHeader(stub.Headers, deadletter.AttributeStub, strconv.Itoa(len(r.value)))
	stub.Headers = appendExplanation(stub.Headers, d)
	return stub
}

func (s *Source) stillHeld(r *record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return errClosed
	case r.state != out || r.part.revoked:
		return queue.ErrNotHeld
	}
	return nil
}

// finishCopied finishes a record that has a copy.
// If its partition was revoked meanwhile, the next owner may copy it again.
func (s *Source) finishCopied(r *record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == out {
		s.finish(r, r.part.tracker.Copied)
		s.measureCommit(r.part)
	}
}

// copyOf returns the producer's original record, plus headers that name its origin.
func (s *Source) copyOf(r *record, topic string) *kgo.Record {
	c := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	source := r.id() // A redriven record keeps its new id in the Retry topic.
	if topic != s.cfg.Retry {
		source = r.origin()
	}
	c.Headers = appendHeader(c.Headers, deadletter.AttributeSource, source)
	c.Headers = appendHeader(c.Headers, deadletter.AttributeGroup, s.cfg.Group)
	if t := r.sentAt(); !t.IsZero() {
		c.Headers = appendHeader(c.Headers, deadletter.AttributeSent, letter.FormatTime(t))
	}
	if r.copied != nil && r.copied.fault != nil { // The copy must be refused too.
		c.Headers = append(c.Headers, r.copied.faulty)
	}
	return c
}

func appendHeader(all []kgo.RecordHeader, name, value string) []kgo.RecordHeader {
	if value == "" {
		return all
	}
	return append(all, kgo.RecordHeader{Key: name, Value: []byte(value)})
}

// copyHeaders holds what the Claimonce- headers say about a record that a worker has copied: to the dead-letter topic,
// to the Retry topic, or back to its own. Any producer can forge them. Handlers never see them.
type copyHeaders struct {
	letter.Marks

	original []kgo.RecordHeader // the producer's headers
	source   string             // where the record was, as in refunds/3/1042
	group    string             // the consumer group that made the copy
	due      time.Time          // in the Retry topic, the earliest time to run

	fault    error            // why the record must not run: its age is unknown, or its value is missing
	faulty   kgo.RecordHeader // the header that causes the fault
	batchEnd int64            // the offset after the unreadable batch that this record stands for, or 0
}

// readCopyHeaders separates our headers from the producer's. It returns nil if there are none of ours, as is usual.
//
// Without the time of its first sending, a redriven record would look new, and could run after its operation's record
// has expired.
func readCopyHeaders(headers []kgo.RecordHeader) *copyHeaders {
	if !slices.ContainsFunc(headers, func(h kgo.RecordHeader) bool { return letter.IsReserved(h.Key) }) {
		return nil
	}
	c := &copyHeaders{}
	for _, h := range headers {
		if letter.IsReserved(h.Key) {
			c.read(h)
		} else {
			c.original = append(c.original, h)
		}
	}
	return c
}

func (c *copyHeaders) read(h kgo.RecordHeader) {
	value := string(h.Value)
	var err error
	switch {
	case letter.SameName(h.Key, deadletter.AttributeSource):
		c.source = value
	case letter.SameName(h.Key, deadletter.AttributeGroup):
		c.group = value
	case letter.SameName(h.Key, deadletter.AttributeStub):
		c.fault = errStub
		c.faulty = h
	case letter.SameName(h.Key, deadletter.AttributeDue):
		c.due, err = letter.ParseTime(deadletter.AttributeDue, value)
	default:
		err = c.Read(h.Key, value)
	}
	if err != nil {
		c.unreadableTime(h)
	}
}

var errStub = fmt.Errorf("it is a stub: the value was too large or unreadable; %s says where the record is, "+
	"as long as that topic keeps it", deadletter.AttributeSource)

// unreadableTime keeps the record from running, unless something else does already.
func (c *copyHeaders) unreadableTime(h kgo.RecordHeader) {
	if c.fault != nil {
		return
	}
	c.faulty = h
	c.fault = fmt.Errorf("the header %s is not a time such as 2026-01-31T12:00:00.000Z; "+
		"correct it, or leave out all headers that begin with %s", h.Key, deadletter.AttributePrefix)
}

// originalHeaders returns the producer's headers.
func (c *content) originalHeaders() []kgo.RecordHeader {
	if c.copied != nil {
		return c.copied.original
	}
	return c.headers
}

// LetterAttributes gives [deadletter.Read] our headers, which the message lacks.
// A record of the Retry topic is no dead letter: its headers only explain the delay.
func (r *record) LetterAttributes() (ours []queue.Attribute) {
	if r.part.retries {
		return nil
	}
	for _, h := range r.headers {
		if letter.IsReserved(h.Key) {
			ours = append(ours, queue.Attribute{Name: h.Key, Value: slices.Clone(h.Value)})
		}
	}
	return ours
}

// sentAt returns when the record was first sent.
func (c *content) sentAt() time.Time {
	if c.copied != nil && !c.copied.Sent.IsZero() {
		return c.copied.Sent
	}
	return c.sent
}

// CameFrom returns the topic that a dead letter came from, or "" if the letter does not say.
// The source must consume a dead-letter topic. In any other topic, a producer could have forged the answer.
func (s *Source) CameFrom(m *queue.Message) string {
	r, err := s.recordOf("read", m)
	if err != nil || r.copied == nil {
		return ""
	}
	return topicOf(r.copied.source)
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
// The group's commit lists the redriven letters between them. If that list is full, Redrive sends nothing and fails.
// Check the error of [Source.Close]: it tells you if a letter was sent, but is missing from the commit.
func (s *Source) Redrive(ctx context.Context, m *queue.Message, topic string, formerNames ...string) error {
	const what = "redrive"
	r, err := s.recordOf(what, m)
	if err != nil {
		return err
	}
	if err := s.stillHeld(r); err != nil {
		return fmt.Errorf("kafka: %s message %s: %w", what, m.ID, err)
	}
	if r.copied != nil && r.copied.fault != nil {
		return fmt.Errorf("kafka: %s message %s: %w: %w", what, m.ID, queue.ErrSetup, r.copied.fault)
	}
	if from := s.CameFrom(m); from != "" && from != topic && !slices.Contains(formerNames, from) {
		return fmt.Errorf("kafka: %s message %s: %w: it came from the topic %.249q; send it there, not to %s",
			what, m.ID, queue.ErrSetup, from, topic)
	}
	if !s.canRememberRedrive(r) {
		return fmt.Errorf("kafka: %s message %s: %w", what, m.ID, errTooManyStay)
	}
	back := &kgo.Record{Topic: topic, Key: r.key, Value: r.value, Headers: slices.Clone(r.originalHeaders())}
	if r.copied != nil {
		back.Headers = appendHeader(back.Headers, deadletter.AttributeSource, r.copied.source)
	}
	back.Headers = appendHeader(back.Headers, deadletter.AttributeIdentity, m.Identity)
	if t := r.sentAt(); !t.IsZero() {
		back.Headers = appendHeader(back.Headers, deadletter.AttributeSent, letter.FormatTime(t))
	}
	if err := s.side.produce(ctx, back); err != nil {
		return s.explain("redrive to the topic "+topic, err)
	}
	s.noteRedrive(r)
	s.finishCopied(r)
	return nil
}
