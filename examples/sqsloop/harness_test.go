package main

import (
	"context"
	"fmt"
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
	"github.com/claimonce/claimonce/store/memstore"
)

// harness runs the loop against an in-process SQS server and a fake provider that takes ten seconds per call.
type harness struct {
	loop

	t           *testing.T
	server      *awstest.Server
	store       store.Store
	suffix      string // queue name suffix: "" or ".fifo"
	failure     error  // error that the provider returns
	sent, calls int
}

func onBothQueues(t *testing.T, test func(*testing.T, *harness)) {
	t.Parallel()
	for _, suffix := range []string{"", ".fifo"} {
		t.Run("refunds"+suffix, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newHarness(t, suffix)) })
		})
	}
}

func newHarness(t *testing.T, suffix string) *harness {
	h := &harness{t: t, server: awstest.New(), store: memstore.New(), suffix: suffix}
	h.sqs = sqs.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"), RetryMaxAttempts: 1,
	})
	h.queue, h.deadLetters, h.log = h.create("refunds"), h.create("dead"), slog.New(slog.DiscardHandler)
	h.pay = func(ctx context.Context, _ string, _ refund) (string, error) {
		h.calls++
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(10 * time.Second):
			return "re_1", h.failure
		}
	}
	h.refunds = &memoryRefundTable{}
	var err error
	h.dedupe, err = dedupe.NewClient(h.store, dedupe.Config{})
	h.must(err)
	return h
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *harness) create(name string) string {
	in := &sqs.CreateQueueInput{QueueName: aws.String(name + h.suffix)}
	if h.suffix != "" {
		in.Attributes = map[string]string{"FifoQueue": "true"}
	}
	out, err := h.sqs.CreateQueue(h.t.Context(), in)
	h.must(err)
	return *out.QueueUrl
}

// limitReceives gives the queue a redrive policy with this maxReceiveCount.
func (h *harness) limitReceives(n int) {
	dead, err := h.sqs.GetQueueAttributes(h.t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl: &h.deadLetters, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	h.must(err)
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, dead.Attributes["QueueArn"], n)
	_, err = h.sqs.SetQueueAttributes(h.t.Context(), &sqs.SetQueueAttributesInput{
		QueueUrl: &h.queue, Attributes: map[string]string{"RedrivePolicy": policy},
	})
	h.must(err)
}

func (h *harness) send(key, body string) { h.sendWith(map[string]string{keyAttribute: key}, body) }

func (h *harness) sendWith(attributes map[string]string, body string) {
	values := map[string]types.MessageAttributeValue{}
	for name, value := range attributes {
		values[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &value}
	}
	in := &sqs.SendMessageInput{QueueUrl: &h.queue, MessageBody: &body, MessageAttributes: values}
	h.sent++
	if h.suffix != "" {
		in.MessageGroupId, in.MessageDeduplicationId = aws.String("g"), aws.String(strconv.Itoa(h.sent))
	}
	_, err := h.sqs.SendMessage(h.t.Context(), in)
	h.must(err)
}

func (h *harness) work(d time.Duration) {
	// Test events occur on whole seconds, so the extra half second keeps shutdown from racing with them.
	ctx, stop := context.WithTimeout(h.t.Context(), d+time.Second/2)
	defer stop()
	h.run(ctx)
}

func (h *harness) want(calls, queued, dead int) {
	h.t.Helper()
	got := [3]int{h.calls, len(h.server.Messages("refunds" + h.suffix)), len(h.server.Messages("dead" + h.suffix))}
	if want := [3]int{calls, queued, dead}; got != want {
		h.t.Fatalf("provider calls, queued messages, dead letters: got %v, want %v", got, want)
	}
}
