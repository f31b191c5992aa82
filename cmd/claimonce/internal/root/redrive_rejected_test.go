package root_test

import (
	"crypto/rand"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A redrive adds attributes, which can push a message over the queue's size limit.
func TestOversizedMessageBlocksRedriveOnlyForItsGroup(t *testing.T) {
	for suffix, want := range map[string][]string{"": {"other", "same"}, ".fifo": {"other"}} {
		withCLI(t, func(t *testing.T, h *harness) {
			w := newSQSEnv(h)
			w.suffix = suffix
			w.queue["MaximumMessageSize"] = "1024"
			if suffix != "" {
				w.queue["FifoQueue"], w.dead["FifoQueue"] = "true", "true"
			}
			w.open()
			for _, m := range [][2]string{{"a", strings.Repeat("x", 1000)}, {"a", "same"}, {"b", "other"}} {
				in := &awssqs.SendMessageInput{
					QueueUrl:    new("http://aws.invalid/000000000000/refunds-dlq" + suffix),
					MessageBody: &m[1],
					MessageAttributes: map[string]types.MessageAttributeValue{
						queue.DefaultKeyAttribute:  stringAttribute(m[1][:1]),
						deadletter.AttributeSource: stringAttribute("refunds" + suffix),
					},
				}
				if suffix != "" {
					in.MessageGroupId, in.MessageDeduplicationId = &m[0], new(rand.Text())
				}
				if _, err := awssqs.NewFromConfig(h.aws()).SendMessage(t.Context(), in); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			wantTexts(t, h.exec("redrive -o refund --yes --queue refunds"+suffix, exitRejected),
				"stays in the dead-letter queue")
			var got []string
			for _, m := range h.server.Messages("refunds" + suffix) {
				got = append(got, m.Body)
			}
			slices.Sort(got)
			if left := len(h.server.Messages("refunds-dlq" + suffix)); !slices.Equal(got, want) || left != 3-len(want) {
				t.Errorf("got %q redriven and %d left, want %q redriven and the rest left", got, left, want)
			}
		})
	}
}

func TestOversizedKafkaRecordBlocksRedriveOnlyForItsKey(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		limit := []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("1024")}}
		if _, err := kadm.NewClient(client).AlterTopicConfigs(t.Context(), limit, "refunds"); err != nil {
			t.Fatal(err)
		}
		var large []byte
		for i := range int64(2000) { // Repetitive data would compress to below the size limit.
			large = strconv.AppendInt(large, i, 10)
		}
		for _, m := range [][2]string{{"a", string(large)}, {"a", "same"}, {"b", "other"}} {
			r := &kgo.Record{Topic: "refunds.dead", Key: []byte(m[0]), Value: []byte(m[1])}
			r.Headers = []kgo.RecordHeader{
				{Key: queue.DefaultKeyAttribute, Value: []byte(m[1][:1])},
				{Key: deadletter.AttributeReason, Value: []byte(deadletter.Exhausted)},
			}
			if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		out := h.exec("redrive -o refund --topic refunds --dead-letters refunds.dead --yes --brokers "+brokers,
			exitRejected)
		wantTexts(t, out, kerr.MessageTooLarge.Message, "would overtake", "redriven to refunds: 1")
		if !t.Failed() { // Otherwise the poll would wait forever.
			h.wantRedriven(client, "o")
		}
	})
}

// The CLI has to guess whether messages are wrapped in an SNS envelope. Its guess must not prevent raw messages from
// being redriven.
func TestRedriveSendsRawAndSNSWrappedMessagesUnchanged(t *testing.T) {
	const notification = `{"Type":"Notification","TopicArn":"t","MessageId":"m","Message":"1",` +
		`"MessageAttributes":{"Idempotency-Key":{"Type":"String","Value":"inside"}}}`
	for _, c := range []struct{ key, body, shown string }{
		{"", notification, "inside"},
		{"outside", notification, "outside"},
		{"", `{"id":"in the body"}`, "1 to redrive"},
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			newSQSEnv(h).open()
			in := &awssqs.SendMessageInput{
				QueueUrl: new("http://aws.invalid/000000000000/refunds-dlq"), MessageBody: &c.body,
			}
			if c.key != "" {
				in.MessageAttributes = map[string]types.MessageAttributeValue{
					"Idempotency-Key": {DataType: new("String"), StringValue: &c.key},
				}
			}
			sent, err := awssqs.NewFromConfig(h.aws()).SendMessage(t.Context(), in)
			if err != nil {
				t.Fatal(err)
			}
			wantTexts(t, h.exec("redrive --yes "+onlyRefunds+" --message-id "+*sent.MessageId, 0), c.shown)
			got := h.server.Messages("refunds")
			if len(got) != 1 || got[0].Body != c.body || got[0].Attributes[queue.DefaultKeyAttribute] != c.key {
				t.Errorf("got %+v, want %s with the key attribute %q", got, c.body, c.key)
			}
		})
	}
}
