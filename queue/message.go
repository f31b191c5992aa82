package queue

import (
	"bytes"
	"fmt"
	"time"
)

// The attributes in which producers usually send an operation's name, key, tenant and creation time.
const (
	DefaultOperationAttribute = "Operation-Name"
	DefaultKeyAttribute       = "Idempotency-Key"
	DefaultTenantAttribute    = "Tenant"
	DefaultCreatedAtAttribute = "Operation-Created-At"
)

// A Message is one delivery of a message. A handler gets it from consumer.MessageFromContext, and usually needs only
// its ID, Attributes and Body. The fields from Type on are for sources and tools.
//
// PolledAt, SentAtSource, FingerprintBody, EnvelopeField, Hint, FailingSince and Reassigned are not promised: any
// release may change them.
type Message struct {
	ID           string // the broker's id, if it has one: the same on each redelivery, and new after a redrive
	Group        string // messages of one group run one at a time and in order; empty means no order
	Attributes   []Attribute
	Body         []byte    // nil and empty differ where the broker can tell them apart
	SentAt       time.Time // by the broker's clock; zero if unknown
	ReceiveCount int       // the number of deliveries, including this one; 0 if unknown
	// PolledAt is when the poll began that brought the message. A source sets it only if the message has a Group, and
	// an earlier call of Receive started that poll. The worker then keeps it from overtaking a message that was nacked
	// in between.
	PolledAt time.Time
	// SentAtSource says where SentAt comes from, such as an SNS envelope, unless it is the broker's clock. The dead
	// letter of a message that is too old quotes it.
	SentAtSource string

	// Topic is the Kafka topic that the message was sent to, even if it now comes from the retry topic.
	// No header can change it. It is empty on SQS.
	Topic string
	// RecordKey is the key of the Kafka record, or nil. It picks the partition, and is not the idempotency key.
	RecordKey []byte

	// A source that unwraps envelopes, such as the JSON that SNS puts around a payload, may set the next four.

	// Type is the kind of event. Two messages with one key but different types are different requests.
	Type string
	// FingerprintBody is the part of Body that is equal in all duplicates. If it is set, it is compared in place of
	// Body.
	FingerprintBody []byte
	// Ignore says that the message asks for no work, as S3's test event does. It is acked without a run.
	Ignore bool
	// EnvelopeField names the member of Body that holds the payload, if Body is an envelope that the source has not
	// opened. Hint then says how to open it.
	EnvelopeField string

	// Hint may explain why a key or payload is missing, and what to do about it. It never quotes the message.
	Hint string
	// DecodeErr says why the source could not read the message, without quoting it. The worker dead-letters such a
	// message without a run. If it wraps dedupe.ErrMissingKey, a worker with other settings may accept the message.
	DecodeErr error
	// DeadLetterReason is the reason code of a message that is or was a dead letter. It is empty if unknown, as
	// when SQS has moved the message.
	DeadLetterReason string
	// Identity names the operation, tenant and key of a message that is or was a dead letter: see
	// [Settlement].Identity. A producer can forge it.
	Identity string

	// EnqueuedAt is when the message entered its present queue or topic. Unlike SentAt, it starts anew with a redrive.
	EnqueuedAt time.Time
	// Retention is how long after EnqueuedAt the broker deletes the message, or 0 if that is unknown or never. The
	// worker ends its retries in time to dead-letter the message.
	Retention time.Duration
	// FailingSince repeats the [Settlement].FailingSince of the message's last nack. Only a source without a visibility
	// timeout sets it.
	FailingSince time.Time

	// Revoked is closed when the delivery is no longer this worker's. The worker then cancels the handler, which can
	// leave its outcome unknown, so prefer Reassigned. It may be nil.
	Revoked <-chan struct{}
	// Reassigned is closed when another worker will get the message. A running handler goes on, but no new one starts.
	// It may be nil.
	Reassigned <-chan struct{}

	// Receipt belongs to the source. The worker never looks at it.
	Receipt any
}

// An Attribute is a name and value beside the body: an SQS message attribute or a Kafka header.
type Attribute struct {
	Name   string
	Value  []byte
	Binary bool // the broker declares the value as bytes, not as text
}

// Attribute finds a text attribute by name. It ignores ASCII case, because gateways change it.
// It returns an error if the attribute is binary, or appears several times with different values.
func (m *Message) Attribute(name string) (value string, ok bool, err error) {
	var found *Attribute
	for i := range m.Attributes {
		a := &m.Attributes[i]
		if !equalFoldASCII(a.Name, name) {
			continue
		}
		if a.Binary {
			return "", true, fmt.Errorf("attribute %s is binary; send it as a string", name)
		}
		if found != nil && !bytes.Equal(found.Value, a.Value) {
			return "", true, fmt.Errorf("attribute %s is ambiguous: it has several different values", name)
		}
		found = a
	}
	if found == nil {
		return "", false, nil
	}
	return string(found.Value), true, nil
}

// equalFoldASCII differs from strings.EqualFold, which takes the Kelvin sign for a K.
func equalFoldASCII(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	const caseBit = 'a' - 'A'
	for i := range len(a) {
		if lower := a[i] | caseBit; a[i] != b[i] && (lower != b[i]|caseBit || lower < 'a' || lower > 'z') {
			return false
		}
	}
	return true
}
