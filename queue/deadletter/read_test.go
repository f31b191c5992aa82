package deadletter_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

const history = `{"state":"retryable"}`

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// queueWithDeadLetters returns an in-process dead-letter queue. For each element of counts, the queue holds one dead
// letter with that many application attributes.
func queueWithDeadLetters(counts ...int) (client *awssqs.Client, url string) {
	ctx := context.Background()
	client = awssqs.New(awssqs.Options{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(),
	})
	refunds := must(client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: new("refunds")})).QueueUrl
	url = *must(client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: new("refunds-dead")})).QueueUrl
	work := must(sqs.New(client, *refunds, sqs.Config{DeadLetterURL: url}))
	for i, count := range counts {
		own := map[string]types.MessageAttributeValue{}
		for n := range count {
			own["A"+strconv.Itoa(n)] = types.MessageAttributeValue{DataType: new("String"), StringValue: new("a")}
		}
		send := &awssqs.SendMessageInput{QueueUrl: refunds, MessageBody: new("{}"), MessageAttributes: own}
		must(client.SendMessage(ctx, send))
		key := store.Key{Tenant: "acme", Operation: "refund", ID: "refund-" + strconv.Itoa(i+1)}
		must(work.Settle(ctx, must(work.Receive(ctx, 1))[0], queue.Settlement{
			Disposition: queue.DeadLettered, Reason: deadletter.Exhausted, Detail: "busy", Attempts: 25,
			Identity: dlqmeta.IdentityOf(key, "").String(), History: history,
		}))
	}
	must(0, work.Close(ctx))
	return client, url
}

func TestDeadLetterReadsTheSameWithAnyNumberOfAttributes(t *testing.T) {
	t.Parallel()
	for count := range 11 {
		synctest.Test(t, func(t *testing.T) {
			want := deadletter.Metadata{
				Reason: deadletter.Exhausted, Detail: "busy", Attempts: 25, History: history, Source: "refunds",
				Operation: "refund", Tenant: "acme", Key: "refund-1",
			}
			if count == 4 { // The source drops the history if that avoids packing the metadata into one attribute.
				want.History = ""
			}
			client, url := queueWithDeadLetters(count)
			dead := must(sqs.New(client, url, sqs.Config{}))
			m := must(dead.Receive(t.Context(), 1))[0]
			for _, m := range []*queue.Message{m, {Attributes: m.Attributes}} {
				if got, err := deadletter.Read(m); got != want || err != nil {
					t.Errorf("with %d attributes: got %+v and %v, want %+v", count, got, err, want)
				}
			}
			must(0, dead.Close(t.Context()))
		})
	}
}

func TestMalformedAttributeDoesNotAffectOthers(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		deadletter.AttributePacked, deadletter.AttributeAttempts, deadletter.AttributeIdentity,
	} {
		got, err := deadletter.Read(&queue.Message{Attributes: []queue.Attribute{
			{Name: name, Value: []byte("secret")},
			{Name: "claimonce-reason", Value: []byte(deadletter.Failed)},
		}})
		if got != (deadletter.Metadata{Reason: deadletter.Failed}) {
			t.Errorf("%s: got %+v, want only the reason", name, got)
		}
		if err == nil || !strings.Contains(err.Error(), name) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an error that names the attribute and not its value", name, err)
		}
	}
}

func TestReadReturnsEmptyMetadataForPlainMessage(t *testing.T) {
	t.Parallel()
	if got, err := deadletter.Read(&queue.Message{}); got != (deadletter.Metadata{}) || err != nil {
		t.Errorf("got %+v and %v, want empty metadata and no error", got, err)
	}
}
