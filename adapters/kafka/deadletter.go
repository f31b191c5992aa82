package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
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

// These headers are added to dead letters and to records in the Retry topic.
// Producers must not use the prefix Claimonce-, in any ASCII case. Handlers never see such headers.
const (
	headerReason   = "Claimonce-Reason"
	headerDetail   = "Claimonce-Detail"
	headerAttempts = "Claimonce-Attempts"
	headerIdentity = "Claimonce-Identity"
	headerHistory  = "Claimonce-History"
	headerSource   = "Claimonce-Source"
	headerSent     = "Claimonce-Sent"
	headerGroup    = "Claimonce-Group"
	headerDue      = "Claimonce-Due"  // in the Retry topic, the earliest time to run
	headerStub     = "Claimonce-Stub" // the missing value's size in bytes, or "offsets 7 to 9" for a batch
)

const (
	ownPrefix  = "Claimonce-"
	maxDetail  = 500
	timeLayout = "2006-01-02T15:04:05.000Z07:00"
)

// past holds the Claimonce- headers of a record that was copied before.
type past struct {
	original []kgo.RecordHeader // the producer's headers
	source   string
	group    string
	sent     time.Time
	due      time.Time
	reason   string
	identity string
	fault    error // why the record must not run: unknown age or missing value

	faulty   kgo.RecordHeader // the header that causes the fault
	batchEnd int64            // the offset after the unreadable batch that this record stands for, or 0
}

// readPast separates our headers from the producer's. Without the time of its first sending, a redriven record would
// look new, and could run after its operation's record has expired.
func (c *content) readPast() {
	own := 0
	for _, h := range c.headers {
		if hasOwnPrefix(h.Key) {
			own++
		}
	}
	if own == 0 {
		return
	}
	p := &past{original: make([]kgo.RecordHeader, 0, len(c.headers)-own)}
	for _, h := range c.headers {
		if !hasOwnPrefix(h.Key) {
			p.original = append(p.original, h)
			continue
		}
		p.read(h)
	}
	c.past = p
}

func (p *past) read(h kgo.RecordHeader) {
	// With equal lengths, only ASCII letters can match an ASCII name.
	is := func(name string) bool { return len(h.Key) == len(name) && strings.EqualFold(h.Key, name) }
	switch {
	case is(headerSource):
		p.source = string(h.Value)
	case is(headerGroup):
		p.group = string(h.Value)
	case is(headerReason):
		p.reason = string(h.Value)
	case is(headerIdentity):
		p.identity = string(h.Value)
	case is(headerStub):
		p.fault, p.faulty = errStub, h
	case is(headerSent):
		if t := p.time(h); p.sent.IsZero() || !t.IsZero() && t.Before(p.sent) {
			p.sent = t
		}
	case is(headerDue):
		p.due = p.time(h)
	}
}

var errStub = fmt.Errorf("it is a stub: the value was too large or unreadable; %s says where the record is, "+
	"as long as that topic keeps it", headerSource)

func (p *past) time(h kgo.RecordHeader) time.Time {
	t, err := time.Parse(timeLayout, string(h.Value))
	if (err != nil || t.IsZero()) && p.fault == nil { // A zero time would mean that the age is unknown.
		p.faulty = h
		p.fault = fmt.Errorf("the header %s is not a time such as 2026-01-31T12:00:00.000Z; "+
			"correct it, or leave out all headers that begin with %s", h.Key, ownPrefix)
	}
	return t
}

// originalHeaders returns the producer's headers.
func (c *content) originalHeaders() []kgo.RecordHeader {
	if c.past != nil {
		return c.past.original
	}
	return c.headers
}

// sentAt returns when the record was first sent.
func (c *content) sentAt() time.Time {
	if c.past != nil && !c.past.sent.IsZero() {
		return c.past.sent
	}
	return c.sent
}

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
