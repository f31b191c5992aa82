package kafka

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Check implements [store.Sender]. It wraps [queue.ErrSetup] if Kafka would refuse a message, so the handler learns of
// it before the operation completes. Check makes no call. So it cannot detect a missing topic, or one that takes less
// than [SenderConfig].MaxBytes.
func (s *Sender) Check(d store.Dispatch) error {
	_, err := s.records(d)
	return guard.Loggable(err)
}

func (s *Sender) records(d store.Dispatch) (all []*kgo.Record, err error) {
	if s.unfit != nil {
		return nil, s.unfit
	}
	for i, o := range d.Messages {
		if err := s.check(o); err != nil {
			return nil, fmt.Errorf("kafka: outgoing message %d of %d: %w", i+1, len(d.Messages), err)
		}
		all = append(all, s.record(d, o))
	}
	return all, nil
}

func (s *Sender) check(o dedupe.Outgoing) error {
	var p setting.Problems
	p.If(!isTopic(o.To), "To is %q, which is not a topic name: it has 1 to 249 letters, digits, full stops, _ and -",
		o.To)
	size := len(o.Body) + len(o.Group) + len(o.Operation)
	for name, v := range o.Attributes {
		size += len(name) + len(v) + headerFraming
		why := badName(name)
		p.If(why != "", "the header's name %q %s", name, why)
		p.If(isReserved(name), "the header %s is set by the sender", name)
	}
	p.If(size > s.cfg.MaxBytes-ownRoom, "body, group and headers have %d bytes; "+
		"the sender takes %d, of which %d are its own: keep the data elsewhere and send "+
		"a reference, or raise max.message.bytes of all topics that are sent to, and SenderConfig.MaxBytes",
		size, s.cfg.MaxBytes, ownRoom)
	if len(p) > 0 {
		return fmt.Errorf("to the topic %s: %w: %w", o.To, queue.ErrSetup, errors.Join(p...))
	}
	return nil
}

// headerFraming is the most bytes that encode the lengths of a header's name and value.
const headerFraming = 10

// badName returns why a header name is invalid, or "".
func badName(name string) string {
	switch {
	case name == "" || len(name) > 256:
		return "must have 1 to 256 bytes"
	case !utf8.ValidString(name):
		return "is not valid UTF-8"
	case hasOwnPrefix(name):
		return "begins with " + ownPrefix + ", as only headers of dead letters may"
	}
	return ""
}

func hasOwnPrefix(name string) bool {
	return len(name) >= len(ownPrefix) && strings.EqualFold(name[:len(ownPrefix)], ownPrefix)
}

// The sender sets these headers beside the key, the tenant and the creation time.
const (
	headerOperationKey = "Operation-Key"
	headerReplayed     = "Idempotent-Replayed"
)

func isReserved(name string) bool {
	return slices.ContainsFunc([]string{
		queue.DefaultKeyAttribute, queue.DefaultTenantAttribute, queue.DefaultCreatedAtAttribute,
		queue.DefaultOperationAttribute, headerOperationKey, headerReplayed,
	}, func(r string) bool { return strings.EqualFold(r, name) })
}

// record converts a message. Without a group it uses the message's key, so that all copies reach one partition.
// It adds the tenant and the operation, because these can have the same keys and must not hold each other up.
func (s *Sender) record(d store.Dispatch, o dedupe.Outgoing) *kgo.Record {
	r := &kgo.Record{Topic: o.To, Key: []byte(o.Group), Value: o.Body}
	if o.Group == "" {
		r.Key = []byte(dedupe.Key{Tenant: d.Key.Tenant, Operation: o.Operation, ID: o.Key}.StoreID())
	}
	if r.Value == nil {
		r.Value = []byte{} // null would delete the key from a compacted topic
	}
	for _, name := range slices.Sorted(maps.Keys(o.Attributes)) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(o.Attributes[name])})
	}
	set := func(name, v string) { r.Headers = appendHeader(r.Headers, name, v) }
	set(queue.DefaultOperationAttribute, o.Operation)
	set(queue.DefaultKeyAttribute, o.Key)
	set(queue.DefaultTenantAttribute, d.Key.Tenant)
	if !o.CreatedAt.IsZero() {
		set(queue.DefaultCreatedAtAttribute, o.CreatedAt.UTC().Format(timeLayout))
	}
	set(headerOperationKey, d.Key.ID)
	if d.Replayed {
		set(headerReplayed, "true")
	}
	return r
}
