package sqs

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/jsonvalue"
	"github.com/claimonce/claimonce/queue"
)

// These hints explain why an SNS message seems to have no key.
const (
	hintNotification = "the message looks like an SNS envelope: " +
		"open the queue with sqs.Queue(url, sqs.SNS), or switch raw message delivery of the subscription on"
	hintSubscription = "the message looks like SNS asking to confirm a subscription of this queue: " +
		"confirm it as SNS documents, then delete the message"
)

// mayBeSNS is a cheap test that rules out most messages.
func mayBeSNS(body string) bool {
	return strings.Contains(body, `"TopicArn"`) && strings.HasPrefix(strings.TrimLeft(body, " \t\r\n"), "{")
}

// unwrapSNS returns the new body.
func (e Envelope) unwrapSNS(m *queue.Message, body string) string {
	if !mayBeSNS(body) {
		return body
	}
	object, err := jsonvalue.ReadObject(body)
	kind := snsKind(object)
	switch {
	case kind == kindSubscription:
		m.Unopened, m.Hint = "Message", hintSubscription
		return body
	case kind != kindNotification:
		return body
	case e == 0:
		m.Unopened, m.Hint = "Message", hintNotification
		return body
	}
	var n notification
	if err == nil {
		n, err = readNotification(object)
	}
	if err != nil {
		m.Fault = fmt.Errorf("sqs: it looks like an SNS envelope that cannot be opened: %w", err)
		return body
	}
	m.Body = []byte(n.message)
	m.Attributes = append(m.Attributes, n.attributes...)
	backdate(m, n.sent, "the SNS notification's Timestamp")
	return n.message
}

const (
	kindNotification = "Notification"
	kindSubscription = "SubscriptionConfirmation"
)

// snsKind returns the kind of an SNS message, or "".
// Every value of a repeated member counts, so a body that could be read as a notification never runs as something else.
func snsKind(o jsonvalue.Object) string {
	if !o.AnyText("TopicArn", "") || !o.AnyText("MessageId", "") {
		return ""
	}
	for _, kind := range []string{kindNotification, kindSubscription} {
		if o.AnyText("Type", kind) {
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

func readNotification(o jsonvalue.Object) (n notification, err error) {
	for _, name := range []string{"Type", "TopicArn", "MessageId"} {
		if _, err := o.Text(name); err != nil {
			return n, err
		}
	}
	if n.message, err = o.Text("Message"); err != nil {
		return n, err
	}
	if o.Has("Timestamp") {
		stamp, err := o.Text("Timestamp")
		if err != nil {
			return n, err
		}
		if n.sent, err = time.Parse(time.RFC3339, stamp); err != nil || n.sent.IsZero() {
			return n, errors.New("its Timestamp is not a time such as 2026-01-31T12:00:00.000Z")
		}
	}
	if o.Has("MessageAttributes") {
		n.attributes, err = readAttributes(o)
	}
	return n, err
}

func readAttributes(o jsonvalue.Object) ([]queue.Attribute, error) {
	raw, err := o.One("MessageAttributes")
	if err != nil {
		return nil, err
	}
	list, err := jsonvalue.ReadObject(string(raw))
	if err != nil {
		return nil, fmt.Errorf("its MessageAttributes: %w", err)
	}
	// There can be tens of thousands, so searching the list would take seconds.
	seen := make(map[string]bool, len(list))
	var out []queue.Attribute
	for _, m := range list {
		a, err := readAttribute(m, seen[m.Name])
		if err != nil {
			// Leave the name out, because a sender can put anything into it.
			return nil, fmt.Errorf("an attribute in it: %w", err)
		}
		seen[m.Name] = true
		out = append(out, a)
	}
	return out, nil
}

// readAttribute decodes one SNS attribute. A String.Array stays JSON text.
func readAttribute(m jsonvalue.Member, twice bool) (a queue.Attribute, err error) {
	if twice {
		return a, errors.New("its name stands twice")
	}
	v, err := readValue(m.Value)
	return attributeOf(m.Name, v), err
}
