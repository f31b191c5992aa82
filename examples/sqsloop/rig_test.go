package main

import (
	"context"
	"log/slog"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// rig is a loop between an in-process SQS and a provider that takes ten seconds.
type rig struct {
	loop

	t           *testing.T
	server      *awstest.Server
	store       store.Store
	suffix      string // of the queues' names
	failure     error  // of the provider
	sent, calls int
}

func onBothQueues(t *testing.T, test func(*testing.T, *rig)) {
	t.Parallel()
	for _, suffix := range []string{"", ".fifo"} {
		t.Run("refunds"+suffix, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newRig(t, suffix)) })
		})
	}
}

func newRig(t *testing.T, suffix string) *rig {
	r := &rig{t: t, server: awstest.New(), store: memory.New(), suffix: suffix}
	r.sqs = sqs.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: r.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"), RetryMaxAttempts: 1,
	})
	r.queue, r.deadLetters, r.log = r.create("refunds"), r.create("dead"), slog.New(slog.DiscardHandler)
	r.pay = func(ctx context.Context, _ string, _ refund) (string, error) {
		r.calls++
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(10 * time.Second):
			return "re_1", r.failure
		}
	}
	r.books = &memoryBooks{}
	var err error
	r.ledger, err = dedupe.NewLedger(r.store, dedupe.Config{})
	r.must(err)
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) create(name string) string {
	in := &sqs.CreateQueueInput{QueueName: aws.String(name + r.suffix)}
	if r.suffix != "" {
		in.Attributes = map[string]string{"FifoQueue": "true"}
	}
	out, err := r.sqs.CreateQueue(r.t.Context(), in)
	r.must(err)
	return *out.QueueUrl
}

func (r *rig) send(key, body string) { r.sendWith(map[string]string{keyAttribute: key}, body) }

func (r *rig) sendWith(attributes map[string]string, body string) {
	values := map[string]types.MessageAttributeValue{}
	for name, value := range attributes {
		values[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &value}
	}
	in := &sqs.SendMessageInput{QueueUrl: &r.queue, MessageBody: &body, MessageAttributes: values}
	r.sent++
	if r.suffix != "" {
		in.MessageGroupId, in.MessageDeduplicationId = aws.String("g"), aws.String(strconv.Itoa(r.sent))
	}
	_, err := r.sqs.SendMessage(r.t.Context(), in)
	r.must(err)
}

func (r *rig) work(d time.Duration) {
	// The extra time keeps the stop apart from the events of a test, which fall on whole seconds.
	ctx, stop := context.WithTimeout(r.t.Context(), d+time.Second/2)
	defer stop()
	r.run(ctx)
}

func (r *rig) want(calls, queued, dead int) {
	r.t.Helper()
	got := [3]int{r.calls, len(r.server.Messages("refunds" + r.suffix)), len(r.server.Messages("dead" + r.suffix))}
	if want := [3]int{calls, queued, dead}; got != want {
		r.t.Fatalf("provider calls, queued messages, dead letters: got %v, want %v", got, want)
	}
}
