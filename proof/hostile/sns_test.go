package hostile_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer/deadletter"
)

// ownOfSNS are envelopes that SNS does not make.
func ownOfSNS() map[string]func(*shot, int) {
	bent := func(reason string, bend func(string) string) func(*shot, int) {
		return func(s *shot, _ int) { s.reason, s.bend = reason, bend }
	}
	change := func(from, to string) func(*shot, int) {
		return bent(deadletter.MalformedBody, func(e string) string { return strings.Replace(e, from, to, 1) })
	}
	// Dead letters of ours say so beside the envelope. What stands in it is the publisher's.
	marked := func(s *shot, _ int) { s.attrs = append(s.attrs, text("Claimonce-Sent", "soon")) }
	return map[string]func(*shot, int){
		"a forged dead letter": marked, "a dead letter never sent": marked,
		"an envelope without a message": change(`"Message":`, `"Massage":`),
		"an envelope of two messages":   change(`"Message":`, `"Message":"{}","Message":`),
		"an envelope with an object":    change(`"Message":`, `"Message":{},"Was":`),
		"an envelope of some day":       change(`"Timestamp":"`, `"Timestamp":"some day, `),
		"an envelope never sent":        change(`"Timestamp":"`, `"Timestamp":"0001-01-01T00:00:00Z","Was":"`),
		"attributes in a list":          change(`"MessageAttributes":`, `"MessageAttributes":[],"Were":`),
		"an attribute without a type":   change(`"Type":"String"`, `"Tape":"String"`),
		"an attribute that is deep":     change(`"MessageAttributes":{`, `"MessageAttributes":{"x":`+deep(5000)+`,`),
		"half an envelope":              bent(deadletter.MalformedBody, func(e string) string { return e[:len(e)-2] }),
		"a subscription to confirm": bent(deadletter.MissingTenant, func(e string) string {
			return strings.Replace(e, `"Notification"`, `"SubscriptionConfirmation"`, 1)
		}),
		"no envelope": bent(deadletter.MissingTenant, func(string) string {
			return `{"TopicArn":"TopicArn"}`
		}),
	}
}

// enveloped is a message as SNS sends it on without raw delivery.
func enveloped(s *shot) *shot {
	type value struct{ Type, Value string }
	attrs := map[string]any{}
	for _, a := range s.attrs {
		v := value{"String", string(a.Value)}
		if a.Binary {
			v = value{"Binary", "a/8A"}
		}
		attrs[a.Name] = v
	}
	text, err := json.Marshal(struct {
		Type, MessageId, TopicArn, Message, Timestamp string
		MessageAttributes                             map[string]any
	}{
		"Notification", "11e1c2bd", "arn:aws:sns:eu-west-1:000000000000:refunds",
		string(s.body), "2000-01-01T00:00:00.000Z", attrs,
	})
	if err != nil {
		panic(err)
	}
	out := &shot{kind: s.kind, body: text}
	if s.bend != nil {
		out.body = []byte(s.bend(string(text)))
	}
	return out
}

func TestHostileMessagesInEnvelopes(t *testing.T) {
	const part = 3 // the adapter is the same
	overSQS(t, "SQS in SNS envelopes", part, sqs.Config{Envelope: sqs.SNS}, ownOfSNS(), enveloped)
}
