package sqs

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// Envelope says what a message's body is wrapped in. The zero value means no envelope: the body is the request.
type Envelope int

// SNS unwraps notifications from an SNS topic. Message becomes the body, and MessageAttributes become the attributes.
// Timestamp becomes the time of sending if it is earlier.
//
// Any other body is taken as it is. So you can switch raw delivery on or off at any time, and a message keeps its key,
// body and fingerprint. The exception is a payload that is itself a notification: raw delivery would unwrap it.
//
// An ambiguous or partly unreadable notification is refused. An attribute with different values inside and outside is
// ambiguous, as in [queue.Message.Attribute]. The signature is not verified: the queue's policy decides who may send.
// https://docs.aws.amazon.com/sns/latest/dg/sns-message-and-json-formats.html#http-notification-json
const SNS Envelope = 1

// These hints explain why an SNS message seems to have no key.
const (
	hintNotification = "the message looks like an SNS envelope: " +
		"set sqs.Config.Envelope to sqs.SNS, or switch raw message delivery of the subscription on"
	hintSubscription = "the message looks like SNS asking to confirm a subscription of this queue: " +
		"confirm it as SNS documents, then delete the message"
)

// mayBeSNS is a cheap test that rules out most messages.
func mayBeSNS(body string) bool {
	return strings.Contains(body, `"TopicArn"`) && strings.HasPrefix(strings.TrimLeft(body, " \t\r\n"), "{")
}

// unwrap removes the envelope for the consumer. A dead letter keeps it.
func (e Envelope) unwrap(m *queue.Message, body string) {
	if !mayBeSNS(body) {
		return
	}
	object, err := readObject(body)
	kind := snsKind(object)
	switch {
	case kind == kindSubscription:
		m.Hint = hintSubscription
		return
	case kind != kindNotification:
		return
	case e != SNS:
		m.Hint = hintNotification
		return
	}
	var n notification
	if err == nil {
		n, err = readNotification(object)
	}
	if err != nil {
		m.Fault = fmt.Errorf("sqs: it looks like an SNS envelope that cannot be opened: %w", err)
		return
	}
	m.Body = []byte(n.message)
	m.Attributes = append(m.Attributes, n.attributes...)
	m.SentAt = earlier(m.SentAt, n.sent)
}

const (
	kindNotification = "Notification"
	kindSubscription = "SubscriptionConfirmation"
)

// snsKind returns the kind of an SNS message, or "".
// Every value of a repeated member counts, so a body that could be read as a notification never runs as something else.
func snsKind(o object) string {
	if !o.anyText("TopicArn", "") || !o.anyText("MessageId", "") {
		return ""
	}
	for _, kind := range []string{kindNotification, kindSubscription} {
		if o.anyText("Type", kind) {
			return kind
		}
	}
	return ""
}

type notification struct {
	message    string
	attributes []queue.Attribute
	sent       time.Time // zero if absent
}

func readNotification(o object) (n notification, err error) {
	for _, name := range []string{"Type", "TopicArn", "MessageId"} {
		if _, err := o.text(name); err != nil {
			return n, err
		}
	}
	if n.message, err = o.text("Message"); err != nil {
		return n, err
	}
	if o.has("Timestamp") {
		stamp, err := o.text("Timestamp")
		if err != nil {
			return n, err
		}
		if n.sent, err = time.Parse(time.RFC3339, stamp); err != nil || n.sent.IsZero() {
			return n, errors.New("its Timestamp is not a time such as 2026-01-31T12:00:00.000Z")
		}
	}
	if o.has("MessageAttributes") {
		n.attributes, err = readAttributes(o)
	}
	return n, err
}

func readAttributes(o object) ([]queue.Attribute, error) {
	raw, err := o.one("MessageAttributes")
	if err != nil {
		return nil, err
	}
	list, err := readObject(string(raw))
	if err != nil {
		return nil, fmt.Errorf("its MessageAttributes: %w", err)
	}
	// There can be tens of thousands, so searching the list would take seconds.
	seen := make(map[string]bool, len(list))
	var out []queue.Attribute
	for _, m := range list {
		a, err := readAttribute(m, seen[m.name])
		if err != nil {
			// Leave the name out, because a sender can put anything into it.
			return nil, fmt.Errorf("an attribute in it: %w", err)
		}
		seen[m.name] = true
		out = append(out, a)
	}
	return out, nil
}

// readAttribute decodes one SNS attribute. A String.Array stays JSON text.
func readAttribute(m member, twice bool) (a queue.Attribute, err error) {
	if twice {
		return a, errors.New("its name stands twice")
	}
	v, err := readValue(m.value)
	return attributeOf(m.name, v), err
}
