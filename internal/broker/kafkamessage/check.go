// Package kafkamessage decides which messages Kafka accepts. It does not depend on a client, so that the sender for
// tests can apply the same rules as the real one.
package kafkamessage

import (
	"fmt"
	"regexp"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/sendbatch"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// ReservedBytes is reserved for the sender's headers and the record's framing.
const ReservedBytes = 4 << 10

// DefaultMaxBytes is just below Kafka's default max.message.bytes.
const DefaultMaxBytes = 1_000_000

// Validate describes the first message of batch that must not be sent to a topic whose limit is maxBytes.
func Validate(batch store.OutboxBatch, maxBytes int) error {
	return sendbatch.Validate(batch, checkDestination,
		func(p *configcheck.Problems, batch store.OutboxBatch, m *store.OutboxMessage) {
			checkMessage(p, batch, m, maxBytes)
		})
}

// IsValidTopicName validates a name as org.apache.kafka.common.internals.Topic does.
func IsValidTopicName(name string) bool {
	return name != "." && name != ".." && topicNamePattern.MatchString(name)
}

var topicNamePattern = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

func checkDestination(p *configcheck.Problems, topic string) {
	p.AddIf(!IsValidTopicName(topic),
		"the destination %q is not a topic name: use 1 to 249 letters, digits, periods, _ and -", topic)
}

func checkMessage(p *configcheck.Problems, batch store.OutboxBatch, m *store.OutboxMessage, maxBytes int) {
	size := len(m.Body) + len(m.Group) + len(m.Operation)
	for name, v := range m.Attributes {
		size += len(name) + len(v) + headerFramingBytes
		reason := invalidHeaderNameReason(name)
		p.AddIf(reason != "", "the header name %q %s", name, reason)
		p.AddIf(sendbatch.IsReserved(batch, name), "the header %s is set by the sender", name)
	}
	if size > maxBytes-ReservedBytes { // AddIf would allocate its arguments for every message.
		*p = append(*p, fmt.Errorf("body, group and headers total %d bytes; "+
			"the limit is %d, of which %d are reserved; send a reference, "+
			"or raise SenderConfig.MaxBytes and all topics' max.message.bytes",
			size, maxBytes, ReservedBytes))
	}
}

// headerFramingBytes is the maximum number of bytes needed to encode the lengths of a header's name and value.
const headerFramingBytes = 10

const maxHeaderNameLength = 256

// invalidHeaderNameReason returns why a header name is invalid, or "".
func invalidHeaderNameReason(name string) string {
	switch {
	case name == "" || len(name) > maxHeaderNameLength:
		return "must be 1 to 256 bytes long"
	case !utf8.ValidString(name):
		return "is not valid UTF-8"
	case dlqmeta.IsReservedAttribute(name):
		return "begins with " + deadletter.AttributePrefix + ", which is reserved for dead-letter headers"
	}
	return ""
}
