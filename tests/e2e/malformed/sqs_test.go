package malformed_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	table = "records"
	mib   = 1 << 20
)

// sqsKinds returns the kinds of message that are specific to SQS. It omits input that SQS itself rejects, such as
// control characters, because that never reaches a worker.
func sqsKinds() map[string]func(*input, int) {
	return map[string]func(*input, int){
		"good, a number as the key": func(s *input, n int) {
			s.setKey(fmt.Sprint(n))
			s.attrs[0].Name = "Number " + s.attrs[0].Name
		},
		"good, a mebibyte": rarely(func(s *input, n int) {
			s.body = fmt.Appendf(nil, `{"n":%d,"x":%q}`, n, strings.Repeat("x", mib-1000))
		}),
		"nearly a mebibyte": rarely(func(s *input, _ int) {
			s.body, s.reason = []byte(strings.Repeat("[", mib-2000)), deadletter.MalformedBody
		}),
		"a whole mebibyte": rarely(func(s *input, _ int) {
			s.attrs, s.body, s.reason = nil, []byte(strings.Repeat("x", mib)), deadletter.MissingTenant
		}),
		"an attribute of a long name": func(s *input, _ int) {
			s.attrs = append(s.attrs, text(strings.Repeat("a", 256), strings.Repeat("v", 100_000)))
		},
	}
}

type fakeAWS struct {
	server *awstest.Server
	queues *awssqs.Client
	tables *dynamodb.Client
	url    string
}

func newFakeAWS(t *testing.T) *fakeAWS {
	t.Helper()
	server := awstest.New()
	cfg := aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
	c := &fakeAWS{server: server, queues: awssqs.NewFromConfig(cfg), tables: dynamodb.NewFromConfig(cfg)}
	if _, err := dynamo.Setup(t.Context(), c.tables, table); err != nil {
		t.Fatal(err)
	}
	c.queue(t, "dead", nil)
	c.url = c.queue(t, "work", map[string]string{
		"RedrivePolicy": `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:dead","maxReceiveCount":"5"}`,
	})
	return c
}

func (c *fakeAWS) queue(t *testing.T, name string, attributes map[string]string) string {
	t.Helper()
	out, err := c.queues.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		t.Fatal(err)
	}
	return *out.QueueUrl
}

func (c *fakeAWS) store(t *testing.T) *dynamo.Store {
	t.Helper()
	s, err := dynamo.New(c.tables, table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (c *fakeAWS) send(t *testing.T, s *input) (id string) {
	t.Helper()
	attrs := map[string]types.MessageAttributeValue{}
	for _, a := range s.attrs {
		name, number := strings.CutPrefix(a.Name, "Number ")
		v := types.MessageAttributeValue{DataType: aws.String("String"), StringValue: aws.String(string(a.Value))}
		if number {
			v.DataType = aws.String("Number")
		}
		if a.Binary {
			v = types.MessageAttributeValue{DataType: aws.String("Binary"), BinaryValue: a.Value}
		}
		attrs[name] = v
	}
	out, err := c.queues.SendMessage(t.Context(), &awssqs.SendMessageInput{
		QueueUrl: &c.url, MessageBody: aws.String(string(s.body)), MessageAttributes: attrs,
	})
	if err != nil {
		t.Fatalf("%s: %v", s.kind, err)
	}
	return *out.MessageId
}

func TestMalformedSQSMessagesAreDeadLettered(t *testing.T) {
	basetest.SkipIfShort(t)
	overSQS(t, "SQS", 1, sqs.Config{}, sqsKinds(), func(s *input) *input { return s })
}

func overSQS(
	t *testing.T, name string, part int, cfg sqs.Config, own map[string]func(*input, int), wrapped func(*input) *input,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c, j := newFakeAWS(t), newChecker(malformed/part)
		for _, s := range generateInputs(messages/part, own) {
			for range 1 + s.copies {
				j.expect(c.send(t, wrapped(&s)), &s)
			}
		}
		source, err := sqs.New(c.queues, c.url, cfg)
		if err != nil {
			t.Fatal(err)
		}
		j.work(t, name, source, c.store(t), func() int { return len(c.server.Messages("work")) })
		dead := 0
		for _, m := range c.server.Messages("dead") {
			// An oversized message becomes several stubs.
			if part := m.Attributes["Claimonce-Stub"]; part == "" || strings.Contains(part, " 1/") {
				dead++
			}
		}
		if dead != j.dead {
			t.Errorf("got %d dead letters, want %d", dead, j.dead)
		}
	})
}

// snsKinds returns the kinds of message that are specific to SNS, most of which are malformed envelopes.
func snsKinds() map[string]func(*input, int) {
	bent := func(reason string, bend func(string) string) func(*input, int) {
		return func(s *input, _ int) { s.reason, s.corrupt = reason, bend }
	}
	change := func(from, to string) func(*input, int) {
		return bent(deadletter.MalformedBody, func(e string) string { return strings.Replace(e, from, to, 1) })
	}
	// Genuine dead-letter attributes are set on the SQS message, outside the envelope. Attributes inside the envelope
	// belong to the publisher, so forging one there has no effect.
	marked := func(s *input, _ int) { s.attrs = append(s.attrs, text("Claimonce-Sent", "soon")) }
	return map[string]func(*input, int){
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
		"a subscription to confirm": bent(deadletter.MissingKey, func(e string) string {
			return strings.Replace(e, `"Notification"`, `"SubscriptionConfirmation"`, 1)
		}),
		"no envelope": bent(deadletter.MissingKey, func(string) string {
			return `{"TopicArn":"TopicArn"}`
		}),
	}
}

// enveloped wraps s in the envelope that SNS adds when raw message delivery is disabled.
func enveloped(s *input) *input {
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
	out := &input{kind: s.kind, body: text}
	if s.corrupt != nil {
		out.body = []byte(s.corrupt(string(text)))
	}
	return out
}

func TestMalformedSNSMessagesAreDeadLettered(t *testing.T) {
	basetest.SkipIfShort(t)
	const part = 3 // Send only a third as many messages, because the plain SQS test covers the same adapter.
	overSQS(t, "SQS in SNS envelopes", part, sqs.Config{Envelope: sqs.SNS}, snsKinds(), enveloped)
}
