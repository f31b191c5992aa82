package deadletter

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/claimonce/claimonce/internal/std/jsondecode"
	"github.com/claimonce/claimonce/queue"
)

// Metadata describes why a message was dead-lettered. Fields are empty if the message lacks the corresponding
// attribute. For example, a message that SQS itself moved to the dead-letter queue has no Reason.
//
// A producer can forge any of these values. Show them to operators, but never use them to decide whether a side effect
// has happened.
type Metadata struct {
	Reason   string // a reason code, such as [Exhausted]
	Detail   string // a human-readable explanation, which may quote the payload
	Attempts int    // the number of times the handler ran
	History  string // see [AttributeHistory]
	Source   string // see [AttributeSource]

	// These fields identify the dead letter's record.
	Operation string
	Tenant    string
	Key       string
}

// Read returns the metadata of a dead letter from any broker. Use it instead of [queue.Message.Attribute], which does
// not see attributes that are packed on SQS or hidden on Kafka. If you receive messages with your own client, you need
// to populate only m.Attributes.
//
// If an attribute is malformed, Read returns an error along with the fields that it could parse.
func Read(m *queue.Message) (Metadata, error) {
	r := attributeReader{message: m}
	if receipt, ok := m.Receipt.(hiddenAttributesGetter); ok {
		r.message = &queue.Message{Attributes: receipt.DeadLetterAttributes()}
	}
	r.unpackAttributes()
	identity := r.operationTenantAndKey(m.Identity)
	meta := Metadata{
		Reason:    cmp.Or(m.DeadLetterReason, r.text(AttributeReason)),
		Detail:    r.text(AttributeDetail),
		Attempts:  r.attempts(),
		History:   r.text(AttributeHistory),
		Source:    r.text(AttributeSource),
		Operation: identity.Operation,
		Tenant:    identity.Tenant,
		Key:       identity.Key,
	}
	return meta, r.err
}

// hiddenAttributesGetter is implemented by the receipts of sources that strip claimonce's attributes from a message to
// hide them from handlers.
type hiddenAttributesGetter interface{ DeadLetterAttributes() []queue.Attribute }

// An attributeReader reads dead-letter attributes. It accumulates errors so that one malformed attribute does not
// prevent the others from being read.
type attributeReader struct {
	message *queue.Message
	packed  jsondecode.OrderedObject
	err     error
}

// recordError records that the named attribute is unreadable if err is non-nil. It discards err itself, which could
// quote the attribute's value.
func (r *attributeReader) recordError(name string, err error) {
	if err != nil {
		r.err = errors.Join(r.err, fmt.Errorf("deadletter: attribute %s cannot be read", name))
	}
}

func (r *attributeReader) unpackAttributes() {
	text := r.text(AttributePacked)
	if text == "" {
		return
	}
	packed, err := jsondecode.ParseObject(text)
	r.recordError(AttributePacked, err)
	r.packed = packed
}

// text returns the value of the named attribute. Like the SQS source, it falls back to the packed copy only if the
// attribute itself is absent.
func (r *attributeReader) text(name string) string {
	value, ok, err := r.message.Attribute(name)
	if !ok && r.packed.Has(name) {
		value, err = r.packed.GetString(name)
	}
	r.recordError(name, err)
	return value
}

func (r *attributeReader) attempts() int {
	n, err := strconv.Atoi(cmp.Or(r.text(AttributeAttempts), "0"))
	r.recordError(AttributeAttempts, err)
	return n
}

func (r *attributeReader) operationTenantAndKey(fromSource string) (id struct{ Operation, Tenant, Key string }) {
	text := cmp.Or(fromSource, r.text(AttributeIdentity), "{}")
	r.recordError(AttributeIdentity, json.Unmarshal([]byte(text), &id))
	return id
}
