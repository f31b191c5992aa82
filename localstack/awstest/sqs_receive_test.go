package awstest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// longPollWhile starts a 20-second long poll and calls the given function while the poll is waiting. It returns the
// messages received and how long the poll took.
func (h *harness) longPollWhile(url string, during func()) ([]types.Message, time.Duration) {
	h.Helper()
	start := time.Now()
	var got []types.Message
	var took time.Duration
	done := make(chan struct{})
	go func() {
		defer close(done)
		var err error
		if got, err = h.tryReceive(h.Context(), url, longPoll(20)); err != nil {
			h.Errorf("long poll: %v", err)
		}
		took = time.Since(start)
	}()
	synctest.Wait()
	during()
	<-done
	return got, took
}

func TestReceiveDefaultsToQueueWaitTime(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.queue("q", "ReceiveMessageWaitTimeSeconds", "9")
		start := time.Now()
		// The SDK omits a zero WaitTimeSeconds, so the queue's setting applies.
		h.wantBodies(h.receive(q))
		if took := time.Since(start); took != 9*time.Second {
			h.Errorf("waited %v, want the queue's 9s", took)
		}
		start = time.Now()
		h.wantBodies(h.receive(q, longPoll(2)))
		if took := time.Since(start); took != 2*time.Second {
			h.Errorf("waited %v, want the poll's 2s", took)
		}
	})
}

func TestCanceledLongPollDoesNotConsumeMessage(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.queue("q")
		ctx, cancel := context.WithTimeout(h.Context(), 5*time.Second)
		defer cancel()
		if _, err := h.tryReceive(ctx, q, longPoll(20)); !errors.Is(err, context.DeadlineExceeded) {
			h.Errorf("got %v, want the context's error", err)
		}
		if d := time.Since(mustDeadline(ctx)); d != 0 {
			h.Errorf("returned %v after the deadline", d)
		}
		h.send(q, "m")
		if m := h.one(q); receiveCount(m) != 1 {
			h.Errorf("got receive count %d, want 1: the canceled poll received the message", receiveCount(m))
		}
	})
}

func mustDeadline(ctx context.Context) time.Time {
	d, _ := ctx.Deadline()
	return d
}

func TestLongPollFailsWhenQueueIsDeleted(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.queue("q")
		got := make(chan error, 1)
		go func() {
			_, err := h.tryReceive(h.Context(), q, longPoll(20))
			got <- err
		}()
		synctest.Wait()
		start := time.Now()
		_, err := h.sqs.DeleteQueue(h.Context(), &sqs.DeleteQueueInput{QueueUrl: aws.String(q)})
		h.must(err)
		wantErrType[*types.QueueDoesNotExist](h.T, <-got)
		if took := time.Since(start); took != 0 {
			h.Errorf("the poll returned %v after the queue was deleted, want immediately", took)
		}
	})
}

func TestReceiptHandleFromAnotherQueueIsInvalid(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.queue("a"), h.queue("b")
	h.send(a, "m")
	m := h.one(a)
	wantErrType[*types.ReceiptHandleIsInvalid](h.T, h.delete(b, m.ReceiptHandle))
	wantErrType[*types.ReceiptHandleIsInvalid](h.T, h.hide(b, m.ReceiptHandle, 0))
	h.wantCounts(a, "0/1/0")
}
