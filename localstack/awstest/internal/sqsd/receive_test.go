package sqsd_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/sqsd"
)

// newQueueAtLimit creates a queue that is at its in-flight limit and has two more messages waiting.
func newQueueAtLimit(t *testing.T, name string, attributes fields) (h *harness, handle string) {
	t.Helper()
	const limit = 12
	h = &harness{t, sqsd.NewWithInFlightLimit("us-east-1", "000000000000", limit)}
	h.call("CreateQueue", fields{"QueueName": name, "Attributes": attributes})
	for i := range limit + 2 {
		in := fields{"QueueUrl": url + name, "MessageBody": "x"}
		if attributes != nil {
			in["MessageGroupId"], in["MessageDeduplicationId"] = fmt.Sprint("g", i), fmt.Sprint(i)
		}
		h.call("SendMessage", in)
	}
	handle = h.handles(fields{"QueueUrl": url + name, "MaxNumberOfMessages": 10, "VisibilityTimeout": 3600})[0]
	got := h.handles(fields{"QueueUrl": url + name, "MaxNumberOfMessages": 10, "VisibilityTimeout": 3600})
	if len(got) != 2 {
		t.Fatalf("got %d more messages, want 2 to reach the in-flight limit", len(got))
	}
	return h, handle
}

// At the in-flight limit, a short poll fails, whereas a long poll just returns no messages. See
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-queues.html
func TestStandardQueueAtInFlightLimitFailsOnlyShortPolls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, handle := newQueueAtLimit(t, "q", nil)
		h.wantCode("ReceiveMessage", fields{"QueueUrl": url + "q"}, "com.amazonaws.sqs#OverLimit")
		start := time.Now()
		got := h.handles(fields{"QueueUrl": url + "q", "WaitTimeSeconds": 20})
		if len(got) != 0 || time.Since(start) != 20*time.Second {
			t.Errorf("a long poll got %d messages after %v, want none after 20 s", len(got), time.Since(start))
		}
		h.call("DeleteMessage", fields{"QueueUrl": url + "q", "ReceiptHandle": handle})
		if got := h.handles(fields{"QueueUrl": url + "q", "MaxNumberOfMessages": 10}); len(got) != 1 {
			t.Errorf("got %d messages after one was deleted, want 1", len(got))
		}
	})
}

// A long poll that is blocked by the in-flight limit receives a message as soon as a delete frees up capacity.
func TestDeleteWakesLongPollAtInFlightLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, handle := newQueueAtLimit(t, "q", nil)
		time.AfterFunc(3*time.Second, func() {
			h.call("DeleteMessage", fields{"QueueUrl": url + "q", "ReceiptHandle": handle})
		})
		start := time.Now()
		got := h.handles(fields{"QueueUrl": url + "q", "WaitTimeSeconds": 20})
		if len(got) != 1 || time.Since(start) != 3*time.Second {
			t.Errorf("got %d messages after %v, want 1 after 3 s", len(got), time.Since(start))
		}
	})
}

// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-fifo.html
func TestFIFOQueueAtInFlightLimitReturnsEmptyResponse(t *testing.T) {
	t.Parallel()
	h, handle := newQueueAtLimit(t, "q.fifo", fields{"FifoQueue": "true"})
	if got := h.handles(fields{"QueueUrl": url + "q.fifo"}); len(got) != 0 {
		t.Errorf("got %d messages beyond the limit", len(got))
	}
	h.call("DeleteMessage", fields{"QueueUrl": url + "q.fifo", "ReceiptHandle": handle})
	if got := h.handles(fields{"QueueUrl": url + "q.fifo"}); len(got) != 1 {
		t.Errorf("got %d messages after one was deleted, want 1", len(got))
	}
}
