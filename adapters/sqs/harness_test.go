package sqs_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

var _ queue.Source = (*adapter.Source)(nil)

// A harness provides a queue, its dead-letter queue, and an AWS SDK client for both.
type harness struct {
	t      *testing.T
	server *awstest.Server
	client *sqs.Client
	queue  string // URL of the queue
	dead   string // URL of the dead-letter queue
	log    basetest.SyncBuffer
}

// inBubble runs f in a synctest bubble, with a fake clock and an in-process queue. The test fails if it leaks a
// goroutine.
func inBubble(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newHarness(t, nil)) })
}

// newHarness creates the queue "work" and its dead-letter queue. The given queue attributes override the defaults, and
// an empty value removes a default.
func newHarness(t *testing.T, attributes map[string]string) *harness {
	t.Helper()
	h := &harness{t: t, server: awstest.New()}
	h.client = sqs.NewFromConfig(aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	h.dead = h.makeQueue("work-dead", map[string]string{"MessageRetentionPeriod": "1209600"})
	all := map[string]string{"VisibilityTimeout": "30", "RedrivePolicy": h.policy(h.dead, 1000)}
	for name, v := range attributes {
		all[name] = v
		if v == "" {
			delete(all, name)
		}
	}
	h.queue = h.makeQueue("work", all)
	return h
}

func (h *harness) policy(dead string, receives int) string {
	h.t.Helper()
	out, err := h.client.GetQueueAttributes(h.t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl: &dead, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, out.Attributes["QueueArn"], receives)
}

func (h *harness) makeQueue(name string, attributes map[string]string) string {
	h.t.Helper()
	in := &sqs.CreateQueueInput{QueueName: &name, Attributes: attributes}
	url, err := createUsableQueue(h.t.Context(), h.client, in)
	if err != nil {
		h.t.Fatal(err)
	}
	return url
}

// open creates a source that is closed when the test ends.
func (h *harness) open(cfg adapter.Config) *adapter.Source {
	h.t.Helper()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(&h.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	s, err := adapter.New(h.client, h.queue, cfg)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() {
		if err := s.Close(context.WithoutCancel(h.t.Context())); err != nil {
			h.t.Errorf("close: %v", err)
		}
	})
	return s
}

func (h *harness) send(bodies ...string) (ids []string) {
	h.t.Helper()
	for _, b := range bodies {
		ids = append(ids, send(h.t, h.client, h.queue, queue.Message{Body: []byte(b)}))
	}
	return ids
}

func (h *harness) sendMany(n int) {
	h.t.Helper()
	for i := range n {
		h.send(fmt.Sprint("body ", i))
	}
}

func send(t *testing.T, client *sqs.Client, queue string, m queue.Message) string {
	t.Helper()
	out, err := client.SendMessage(t.Context(), sendInput(queue, m))
	if err != nil {
		t.Fatal(err)
	}
	return aws.ToString(out.MessageId)
}

func sendInput(queue string, m queue.Message) *sqs.SendMessageInput {
	in := &sqs.SendMessageInput{
		QueueUrl: &queue, MessageBody: aws.String(string(m.Body)),
		MessageAttributes: map[string]types.MessageAttributeValue{},
	}
	for _, a := range m.Attributes {
		v := types.MessageAttributeValue{DataType: aws.String("String"), StringValue: aws.String(string(a.Value))}
		if a.Binary {
			v = types.MessageAttributeValue{DataType: aws.String("Binary"), BinaryValue: a.Value}
		}
		in.MessageAttributes[a.Name] = v
	}
	return in
}

// take receives n messages.
func (h *harness) take(s *adapter.Source, n int) []*queue.Message {
	h.t.Helper()
	var got []*queue.Message
	for len(got) < n {
		msgs, err := s.Receive(h.t.Context(), n-len(got))
		if err != nil {
			h.t.Fatal(err)
		}
		got = append(got, msgs...)
	}
	return got
}

// left returns the messages that remain in the queue.
func (h *harness) left() []awstest.Message { return h.server.Messages("work") }

func (h *harness) wantLeft(n int) {
	h.t.Helper()
	if got := h.left(); len(got) != n {
		h.t.Errorf("got %d messages in the queue, want %d", len(got), n)
	}
}

// calls returns the decoded request bodies of all recorded calls to the given SQS operation.
func (h *harness) calls(operation string) (bodies []map[string]any) {
	h.t.Helper()
	for _, c := range h.server.Calls() {
		if c.Operation != operation {
			continue
		}
		var b map[string]any
		if err := json.Unmarshal(c.Body, &b); err != nil {
			h.t.Fatal(err)
		}
		bodies = append(bodies, b)
	}
	return bodies
}

// entries returns the entries of a batch request, in order.
func entries(call map[string]any) (out []map[string]any) {
	list, _ := call["Entries"].([]any)
	for _, e := range list {
		m, _ := e.(map[string]any)
		out = append(out, m)
	}
	return out
}

func entryIDs(call map[string]any) (ids []string) {
	for _, e := range entries(call) {
		ids = append(ids, fmt.Sprint(e["Id"]))
	}
	slices.Sort(ids)
	return ids
}

// each calls f concurrently for every message and returns the results in the same order as msgs.
func each(msgs []*queue.Message, f func(*queue.Message) error) []error {
	errs := make([]error, len(msgs))
	var wg sync.WaitGroup
	for i, m := range msgs {
		wg.Go(func() { errs[i] = f(m) })
	}
	wg.Wait()
	return errs
}

// runAsync runs f in a new goroutine and returns a function that waits for it to finish.
func runAsync(f func()) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	return func() { <-done }
}

// elapse sleeps for d. Use it only to wait for time-driven behavior, such as the expiry of a visibility timeout.
func elapse(d time.Duration) { <-time.After(d) }

func sorted[T cmp.Ordered](s []T) []T {
	s = slices.Clone(s)
	slices.Sort(s)
	return s
}

// inFIFO is like inBubble, but uses a FIFO queue.
func inFIFO(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newFIFOHarness(t, nil)) })
}

// newFIFOHarness creates the queue work.fifo and its dead-letter queue, work-dead.fifo.
func newFIFOHarness(t *testing.T, attributes map[string]string) *harness {
	t.Helper()
	h := newHarness(t, nil)
	h.dead = h.makeQueue("work-dead.fifo", map[string]string{"FifoQueue": "true", "MessageRetentionPeriod": "1209600"})
	all := map[string]string{"FifoQueue": "true", "VisibilityTimeout": "30", "RedrivePolicy": h.policy(h.dead, 1000)}
	maps.Copy(all, attributes)
	h.queue = h.makeQueue("work.fifo", all)
	return h
}

// sendTo sends the bodies to a message group, each with a unique deduplication ID.
func (h *harness) sendTo(group string, bodies ...string) (ids []string) {
	h.t.Helper()
	for _, b := range bodies {
		out, err := h.client.SendMessage(h.t.Context(), &sqs.SendMessageInput{
			QueueUrl: &h.queue, MessageBody: aws.String(b), MessageGroupId: &group,
			MessageDeduplicationId: aws.String(rand.Text()),
		})
		if err != nil {
			h.t.Fatal(err)
		}
		ids = append(ids, aws.ToString(out.MessageId))
	}
	return ids
}

func (h *harness) fifoMessages() []awstest.Message { return h.server.Messages("work.fifo") }

func bodiesOf(msgs []*queue.Message) (all []string) {
	for _, m := range msgs {
		all = append(all, string(m.Body))
	}
	return all
}

func numbered(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, prefix+strconv.Itoa(i))
	}
	return all
}

// deadLetters receives every visible message from the dead-letter queue and returns the raw SQS messages.
func (h *harness) deadLetters() (all []types.Message) {
	h.t.Helper()
	for {
		out, err := h.client.ReceiveMessage(h.t.Context(), &sqs.ReceiveMessageInput{
			QueueUrl: &h.dead, MaxNumberOfMessages: 10, VisibilityTimeout: 600, MessageAttributeNames: []string{"All"},
			MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
		})
		if err != nil {
			h.t.Fatal(err)
		}
		if len(out.Messages) == 0 {
			return all
		}
		all = append(all, out.Messages...)
	}
}

func deleteInput(queue string, handle *string) *sqs.DeleteMessageInput {
	return &sqs.DeleteMessageInput{QueueUrl: &queue, ReceiptHandle: handle}
}

// sendBatchInput builds a request that sends all the bodies in one batch, so that a waiting long poll receives them
// together.
func sendBatchInput(queue, group string, bodies []string) *sqs.SendMessageBatchInput {
	in := &sqs.SendMessageBatchInput{QueueUrl: &queue}
	for i, b := range bodies {
		in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{
			Id: aws.String(strconv.Itoa(i)), MessageBody: &b, MessageGroupId: &group,
			MessageDeduplicationId: aws.String(rand.Text()),
		})
	}
	return in
}
