package deadletter

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/claimonce/claimonce/internal/stdext/jsondecode"
	"github.com/claimonce/claimonce/queue"
)

// Metadata says why a message is a dead letter. A field is empty if the message does not say. For example, a dead
// letter that SQS itself has moved has no reason.
//
// A producer can forge all of it. Show it to operators, but never use it to decide whether a side effect has happened.
type Metadata struct {
	Reason   string // such as [Exhausted]
	Detail   string // a sentence for operators; it may quote the payload
	Attempts int    // how often the handler ran
	History  string // see [AttributeHistory]
	Source   string // see [AttributeSource]

	// These name the dead letter's record.
	Operation string
	Tenant    string
	Key       string
}

// Read returns what a dead letter says about itself, on any broker. Use it in place of [queue.Message.Attribute], which
// misses the attributes that are packed on SQS or hidden on Kafka. If you receive with your own client, fill in only
// m.Attributes.
//
// If an attribute is unreadable, Read returns an error together with all that it could read.
func Read(m *queue.Message) (Metadata, error) {
	r := attributeReader{message: m}
	if receipt, ok := m.Receipt.(hiddenAttributesGetter); ok {
		r.message = &queue.Message{Attributes: receipt.DeadLetterAttributes()}
	}
	r.unpackAttributes()
	identity := r.operationTenantAndKey(m.Identity)
	l := Metadata{
		Reason:    cmp.Or(m.DeadLetterReason, r.text(AttributeReason)),
		Detail:    r.text(AttributeDetail),
		Attempts:  r.attempts(),
		History:   r.text(AttributeHistory),
		Source:    r.text(AttributeSource),
		Operation: identity.Operation,
		Tenant:    identity.Tenant,
		Key:       identity.Key,
	}
	return l, r.err
}

// A hiddenAttributesGetter comes from a source that keeps our attributes out of a message,
// so that no handler sees them.
type hiddenAttributesGetter interface{ DeadLetterAttributes() []queue.Attribute }

// An attributeReader collects its errors, so that one bad attribute hides no other.
type attributeReader struct {
	message *queue.Message
	packed  jsondecode.OrderedObject
	err     error
}

// recordError notes a failure without its cause, which could quote the attribute's value.
func (r *attributeReader) recordError(name string, err error) {
	if err != nil {
		r.err = errors.Join(r.err, fmt.Errorf("deadletter: the attribute %s cannot be read", name))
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

// text prefers an attribute to its packed copy, as the SQS source does.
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
