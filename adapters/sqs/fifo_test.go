package sqs_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

// On a standard queue, the group id provides fairness between tenants and does not imply ordering.
func TestStandardQueueHasNoGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		if _, err := h.client.SendMessage(t.Context(), &sqs.SendMessageInput{
			QueueUrl: &h.queue, MessageBody: aws.String("m"), MessageGroupId: aws.String("tenant"),
		}); err != nil {
			t.Fatal(err)
		}
		if m := h.take(h.open(adapter.Config{}), 1)[0]; m.Group != "" {
			t.Errorf("got group %q, want none", m.Group)
		}
	})
}

// An extension that hangs takes a third of the timeout, and its retry must still come in time.
func TestFIFOMessagesAreHiddenForAtLeastAMinuteByDefault(t *testing.T) {
	for _, c := range []struct {
		in               func(*testing.T, func(*testing.T, *harness))
		configured, want time.Duration
	}{{inFIFO, 0, time.Minute}, {inFIFO, 20 * time.Second, 20 * time.Second}, {inBubble, 0, 30 * time.Second}} {
		c.in(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{VisibilityTimeout: c.configured})
			if strings.HasSuffix(h.queue, ".fifo") {
				h.sendTo("a", "a0")
			} else {
				h.send("a0")
			}
			m := h.take(s, 1)[0]
			time.Sleep(c.want - time.Second)
			if err := s.Extend(t.Context(), m); err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			h.take(s, 1)
			if got, told := time.Since(start).Round(5*time.Second), s.Describe().VisibilityTimeout; got != c.want ||
				told != c.want {
				t.Errorf("got a redelivery after %v and a timeout of %v, want %v", got, told, c.want)
			}
		})
	}
}

func TestFIFORetriesFollowTheQueuesTimeoutUnlessOneIsConfigured(t *testing.T) {
	const short = 5 * time.Second
	for configured, want := range map[time.Duration]time.Duration{0: 30 * time.Second, short: short} {
		inFIFO(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{VisibilityTimeout: configured})
			if got := s.Describe().QueueVisibilityTimeout; got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestAdoptedFIFOMessagesKeepTheQueuesTimeout(t *testing.T) {
	inFIFO(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		_, err := s.Adopt(t.Context(), "arn:aws:sqs:us-east-1:123456789012:"+path.Base(h.queue), nil)
		if got := s.Describe().VisibilityTimeout; got != 30*time.Second || err != nil {
			t.Errorf("got %v, %v, want the queue's 30 seconds", got, err)
		}
	})
}

// If the response to a receive is lost, the SDK's retry gets the same messages, so their groups don't have to wait for
// the visibility timeout to expire.
func TestFIFOReceiveIsRetriedAfterLostResponse(t *testing.T) {
	inFIFO(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{VisibilityTimeout: time.Hour})
		h.sendTo("a", "a0", "a1")
		h.server.Inject(awstest.DropResponse("ReceiveMessage").Once())
		start := time.Now()
		if got := bodiesOf(h.take(s, 2)); !slices.Equal(got, []string{"a0", "a1"}) {
			t.Errorf("got %v, want both", got)
		}
		if took := time.Since(start); took > 25*time.Second {
			t.Errorf("took %v, want only the SDK's backoff, not the one-hour visibility timeout", took)
		}
		for _, m := range h.fifoMessages() {
			if m.ReceiveCount != 1 {
				t.Errorf("message %s was received %d times, want once", m.Body, m.ReceiveCount)
			}
		}
		wantAttempts(t, h, 2, 1)
	})
}

// Messages that are received in a batch behind a failing one move closer to maxReceiveCount without ever running.
func TestFIFOWithLowMaxReceiveCountReceivesOneMessageAtATime(t *testing.T) {
	for limit, want := range map[int]int{1: 1, 10: 1, 11: 3} {
		synctest.Test(t, func(t *testing.T) {
			h := newFIFOHarness(t, nil)
			h.setReceiveLimit(limit)
			h.sendTo("a", "a0", "a1", "a2")
			if _, err := h.openChecked().Receive(t.Context(), 10); err != nil {
				t.Fatal(err)
			}
			received := 0
			for _, m := range h.fifoMessages() {
				received += m.ReceiveCount
			}
			if received != want {
				t.Errorf("limit %d: got %d receives in the group, want %d", limit, received, want)
			}
		})
	}
}

// If two polls shared an attempt id, the second would return the same messages as the first.
func TestFIFOPollsUseDistinctAttemptIDs(t *testing.T) {
	inFIFO(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.sendTo("a", "a0")
		h.sendTo("b", "b0")
		if got := append(bodiesOf(h.take(s, 1)), bodiesOf(h.take(s, 1))...); !slices.Equal(got, []string{"a0", "b0"}) {
			t.Errorf("got %v, want one each", got)
		}
		wantAttempts(t, h, 2, 2)
	})
}

// wantAttempts checks the number of ReceiveMessage calls and the number of distinct attempt ids that they used.
func wantAttempts(t *testing.T, h *harness, calls, ids int) {
	t.Helper()
	receives, seen := h.calls("ReceiveMessage"), map[string]bool{}
	for _, c := range receives {
		id, _ := c["ReceiveRequestAttemptId"].(string)
		if len(id) < 26 {
			t.Errorf("attempt %q, want a random id", id)
		}
		seen[id] = true
	}
	if len(receives) != calls || len(seen) != ids {
		t.Errorf("got %d receives with %d ids, want %d with %d", len(receives), len(seen), calls, ids)
	}
}

func TestStandardReceiveIsNotRetried(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.server.Inject(awstest.FailBefore("ReceiveMessage", http.StatusInternalServerError, "InternalError").Once())
		if _, err := s.Receive(t.Context(), 1); err == nil {
			t.Error("got no error")
		}
		for _, c := range h.calls("ReceiveMessage") {
			if id, ok := c["ReceiveRequestAttemptId"]; ok {
				t.Errorf("got attempt id %v, want none on a standard queue", id)
			}
		}
		if n := h.server.CallCount("ReceiveMessage"); n != 1 {
			t.Errorf("got %d receives, want no retry", n)
		}
	})
}

// A FIFO queue rejects a delete with an expired receipt handle. The ack fails, and the message is redelivered.
// Reported elsewhere: a FIFO receipt handle expired before the delete. https://github.com/aws/aws-sdk-js/issues/1750
func TestFIFODeleteWithExpiredHandleReturnsErrNotHeld(t *testing.T) {
	inFIFO(t, func(t *testing.T, r *harness) {
		s := r.open(adapter.Config{VisibilityTimeout: 30 * time.Second})
		r.sendTo("a", "a0", "a1")
		msgs := r.take(s, 2)
		elapse(31 * time.Second)
		for i, err := range each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) }) {
			if !errors.Is(err, queue.ErrNotHeld) {
				t.Errorf("ack %d: got %v, want ErrNotHeld", i, err)
			}
			for _, c := range r.calls("DeleteMessageBatch") {
				if h := fmt.Sprint(entries(c)[0]["ReceiptHandle"]); strings.Contains(fmt.Sprint(err), h) {
					t.Error("the error contains the receipt handle")
				}
			}
		}
		again := r.take(s, 2)
		if got := bodiesOf(again); !slices.Equal(got, []string{"a0", "a1"}) {
			t.Errorf("got %v again, want both in order", got)
		}
		for _, m := range again {
			if err := s.Ack(t.Context(), m); err != nil {
				t.Error(err)
			}
		}
		if left := r.fifoMessages(); len(left) != 0 {
			t.Errorf("messages left in the queue: %+v", left)
		}
	})
}

// On shutdown, received messages are requeued so that another worker gets them immediately and in order.
func TestFIFOCloseRequeuesInOrder(t *testing.T) {
	inFIFO(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{VisibilityTimeout: 10 * time.Minute})
		h.sendTo("a", numbered("a", 4)...)
		h.sendTo("b", numbered("b", 3)...)
		h.take(s, 7)
		if err := s.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		got := bodiesOf(h.take(h.open(adapter.Config{}), 7))
		want := append(numbered("a", 4), numbered("b", 3)...)
		if !slices.Equal(got, want) || time.Since(start) > time.Second {
			t.Errorf("got %v after %v, want %v at once", got, time.Since(start), want)
		}
	})
}

// If a Receive call with a lower limit takes over an in-flight poll, it returns the earliest messages and requeues the
// rest, which preserves their order.
func TestFIFOSurplusMessagesAreRequeuedInOrder(t *testing.T) {
	inFIFO(t, func(t *testing.T, h *harness) {
		s, other := h.open(adapter.Config{}), h.open(adapter.Config{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if msgs, err := s.Receive(ctx, 10); err == nil {
			t.Fatalf("got %v from an empty queue", bodiesOf(msgs))
		}
		wait := runAsync(func() {
			elapse(time.Second)
			out, err := h.client.SendMessageBatch(t.Context(), sendBatchInput(h.queue, "a", numbered("a", 5)))
			if err != nil || len(out.Failed) > 0 {
				t.Errorf("send: %+v, %v", out, err)
			}
		})
		first := h.take(s, 2)
		wait()
		if got := bodiesOf(first); !slices.Equal(got, []string{"a0", "a1"}) {
			t.Fatalf("got %v, want the first two", got)
		}
		ctx, cancel = context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if msgs, err := other.Receive(ctx, 10); err == nil {
			t.Errorf("got %v while earlier messages in the group are in flight", bodiesOf(msgs))
		}
		if calls := h.calls("ChangeMessageVisibilityBatch"); len(calls) != 1 || len(entries(calls[0])) != 3 {
			t.Errorf("got requeue calls %v, want one call with three entries", calls)
		}
		for _, m := range first {
			if err := s.Ack(t.Context(), m); err != nil {
				t.Error(err)
			}
		}
		if got := bodiesOf(h.take(other, 3)); !slices.Equal(got, []string{"a2", "a3", "a4"}) {
			t.Errorf("got %v, want the rest in order", got)
		}
	})
}

// A deviation is a rule of FIFO queues that some SQS emulators break. No test in this module relies on these rules.
// Each is checked directly against the server, so that an emulator's behavior is not mistaken for that of SQS.
type deviation struct {
	name string
	ask  func(ctx context.Context, client *sqs.Client) error // returns an error if the server breaks the rule
}

// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/using-messagededuplicationid-property.html
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/enable-high-throughput-fifo.html
func deviations() []deviation {
	return []deviation{
		{"an id is recognized for five minutes, though its message is deleted", dedupAfterDelete},
		{"an id is recognized in the whole queue", dedupOverGroups},
		{"an id is recognized in its group only, if the queue says so", dedupInGroups},
		{"a receive is repeated by its attempt id", repeatedReceive},
	}
}

func TestAwstestFollowsFIFORules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, d := range deviations() {
			if err := d.ask(t.Context(), inProcess()); err != nil {
				t.Errorf("%s: %v", d.name, err)
			}
		}
	})
}

// fifoProbe wraps a FIFO queue. It records the first error and skips all calls after that.
type fifoProbe struct {
	ctx    context.Context //nolint:containedctx // The struct is used for a single check.
	client *sqs.Client
	queue  *string
	err    error
}

func newFIFOProbe(ctx context.Context, client *sqs.Client, attributes map[string]string) *fifoProbe {
	all := map[string]string{"FifoQueue": "true"}
	maps.Copy(all, attributes)
	out, err := client.CreateQueue(ctx, &sqs.CreateQueueInput{
		QueueName: aws.String("d-" + rand.Text() + ".fifo"), Attributes: all,
	})
	a := &fifoProbe{ctx: ctx, client: client, err: err}
	if err == nil {
		a.queue = out.QueueUrl
	}
	return a
}

func (a *fifoProbe) send(group, id string) {
	if a.err == nil {
		_, a.err = a.client.SendMessage(a.ctx, &sqs.SendMessageInput{
			QueueUrl: a.queue, MessageBody: aws.String("body"), MessageGroupId: &group, MessageDeduplicationId: &id,
		})
	}
}

func (a *fifoProbe) receive(attempt string) []types.Message {
	if a.err != nil {
		return nil
	}
	out, err := a.client.ReceiveMessage(a.ctx, &sqs.ReceiveMessageInput{
		QueueUrl: a.queue, MaxNumberOfMessages: 10, VisibilityTimeout: 60,
		WaitTimeSeconds: 1, ReceiveRequestAttemptId: &attempt,
	})
	a.err = err
	if err != nil {
		return nil
	}
	return out.Messages
}

// all polls until it gets an empty response, because a server may return only one group's messages at a time.
func (a *fifoProbe) all() (msgs []types.Message) {
	for {
		got := a.receive(rand.Text())
		if msgs = append(msgs, got...); len(got) == 0 {
			return msgs
		}
	}
}

func (a *fifoProbe) delete(msgs []types.Message) {
	for _, m := range msgs {
		if a.err == nil {
			_, a.err = a.client.DeleteMessage(a.ctx,
				&sqs.DeleteMessageInput{QueueUrl: a.queue, ReceiptHandle: m.ReceiptHandle})
		}
	}
}

func (a *fifoProbe) want(msgs []types.Message, n int) error {
	if a.err == nil && len(msgs) != n {
		a.err = fmt.Errorf("got %d messages, want %d", len(msgs), n)
	}
	return a.err
}

func dedupAfterDelete(ctx context.Context, client *sqs.Client) error {
	a := newFIFOProbe(ctx, client, nil)
	a.send("g", "id")
	first := a.all()
	if err := a.want(first, 1); err != nil {
		return err
	}
	a.delete(first)
	a.send("g", "id")
	return a.want(a.all(), 0)
}

func dedupOverGroups(ctx context.Context, client *sqs.Client) error {
	a := newFIFOProbe(ctx, client, nil)
	a.send("g", "id")
	a.send("h", "id")
	return a.want(a.all(), 1)
}

func dedupInGroups(ctx context.Context, client *sqs.Client) error {
	a := newFIFOProbe(ctx, client, map[string]string{
		"DeduplicationScope": "messageGroup", "FifoThroughputLimit": "perMessageGroupId",
	})
	a.send("g", "id")
	a.send("h", "id")
	a.send("g", "id")
	return a.want(a.all(), 2)
}

func repeatedReceive(ctx context.Context, client *sqs.Client) error {
	a := newFIFOProbe(ctx, client, nil)
	a.send("g", "id")
	first, again := a.receive("attempt"), a.receive("attempt")
	if err := a.want(first, 1); err != nil {
		return err
	}
	if err := a.want(again, 1); err != nil {
		return err
	}
	if aws.ToString(first[0].ReceiptHandle) != aws.ToString(again[0].ReceiptHandle) {
		return errors.New("the retried receive returned a different receipt handle")
	}
	return nil
}
