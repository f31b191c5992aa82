package consumer

import (
	"bytes"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A Message is one delivery of one message.
type Message struct {
	ID         string // the broker's id, if it has one: the same on each redelivery, and new after a redrive
	Group      string // messages of one group run one at a time and in order; "" = no order
	Attributes []Attribute
	Body       []byte    // nil and empty differ where the broker can tell them apart
	SentAt     time.Time // by the broker's clock; zero if it does not say
	Receives   int       // how often it was delivered, this time included; 0 if the broker does not say

	// Hint is what the source noticed that can explain why the key or tenant is missing, and what to do; it is told in that refusal.
	// It quotes nothing of the message.
	Hint string
	// Fault is why the source could not tell what the message says: it is refused as [ReasonMalformedBody], never run. It quotes
	// nothing of the message.
	Fault error

	// DeadFor is why the message was a dead letter before, or is one now: a Reason constant. "" if it was none, or if it does not say.
	DeadFor string

	// Needed names the attributes that tell which operation the message asks for, the most needed first. The consumer sets it: where
	// a dead letter cannot hold all attributes as they are, the others go first. It is shared by all messages and must not be changed.
	Needed []string

	// Back is why the message is handed back. The consumer sets it before Nack, for sources that move the message elsewhere meanwhile.
	Back Return

	// Receipt is the source's own; the consumer carries it and does not look at it.
	Receipt any

	revoked, holdOver <-chan struct{}
}

// A Return says why a message was handed back.
type Return struct {
	Reason   string // its record's state if its handler ran, else the claim's outcome: busy, pending and so on; "" if no claim was answered
	KeyHash  string // "" if it has no key
	Attempts int    // of the operation, as its record counts them; 0 if it was not looked at

	// Moved is the source's answer: the message lies elsewhere now and comes again from there, so its group goes on without it.
	Moved bool
}

// An Attribute is a name and value beside the body: an SQS message attribute or a Kafka header.
type Attribute struct {
	Name   string
	Value  []byte
	Binary bool // the broker declares the value as bytes, not as text
}

// SetRevoked gives the message a channel that the source closes when the delivery is no longer this worker's. A source calls
// it before it hands the message out.
func (m *Message) SetRevoked(c <-chan struct{}) { m.revoked = c }

// Revoked is closed when the delivery is no longer this worker's: the handler is then cancelled, and the message neither
// acked nor nacked. nil, which blocks for ever, if the source has no such news.
func (m *Message) Revoked() <-chan struct{} { return m.revoked }

// SetHoldOver gives the message a channel that the source closes when the message will be delivered to another worker: if its handler has not
// started it is no longer held, and if it runs it goes on, since the lease of its record keeps the other delivery from running. A source calls it
// before it hands the message out.
func (m *Message) SetHoldOver(c <-chan struct{}) { m.holdOver = c }

// HoldOver is closed as [Message.SetHoldOver] says. nil, which blocks for ever, if the source has no such news.
func (m *Message) HoldOver() <-chan struct{} { return m.holdOver }

// Attribute finds an attribute by name, ASCII case ignored, since gateways change it. ok is false if there is none.
// An attribute that stands several times with different values, or that is declared binary, is an error: guessing which one is
// meant could run an operation twice.
func (m *Message) Attribute(name string) (value string, ok bool, err error) {
	var found *Attribute
	for i := range m.Attributes {
		a := &m.Attributes[i]
		if !equalFoldASCII(a.Name, name) {
			continue
		}
		if a.Binary {
			return "", true, fmt.Errorf("%w: attribute %s is binary; send it as a string", dedupe.ErrMalformedKey, name)
		}
		if found != nil && !bytes.Equal(found.Value, a.Value) {
			return "", true, fmt.Errorf("%w: attribute %s is ambiguous: it stands several times with different values", dedupe.ErrMalformedKey, name)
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
