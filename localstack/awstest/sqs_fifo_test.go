package awstest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func (h *harness) fifo(name string, attributes ...string) string {
	h.Helper()
	return h.queue(name+".fifo", append([]string{"FifoQueue", "true"}, attributes...)...)
}

// inGroup returns a send option that sets the message group ID and, unless dedup is empty, the deduplication ID.
func inGroup(group, dedup string) func(*sqs.SendMessageInput) {
	return func(in *sqs.SendMessageInput) {
		in.MessageGroupId = &group
		if dedup != "" {
			in.MessageDeduplicationId = &dedup
		}
	}
}

// sendAll sends each body in list, using its first letter as the message group ID.
func (h *harness) sendAll(q string, list ...string) {
	h.Helper()
	for _, body := range list {
		h.send(q, body, inGroup(body[:1], body))
	}
}

func attempt(id string) receiveOpt {
	return func(in *sqs.ReceiveMessageInput) { in.ReceiveRequestAttemptId = &id }
}

func TestFIFOAttemptIDExpiresOnVisibilityChangeOrAfterFiveMinutes(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.fifo("q", "VisibilityTimeout", "600")
		h.sendAll(q, "a1", "b1")
		a := h.one(q, atMost(1), attempt("x"))
		h.must(h.hide(q, a.ReceiptHandle, 300))
		b := h.one(q, atMost(1), attempt("x"))
		h.wantBodies(append(h.receive(q), a, b), "a1", "b1")
		time.Sleep(5*time.Minute - time.Second)
		h.wantBodies(h.receive(q, attempt("x")), "b1")
		time.Sleep(time.Second)
		h.wantBodies(h.receive(q, attempt("x")), "a1") // a1 is visible again, but b1 is still in flight.
	})
}

func TestStandardQueueIgnoresAttemptID(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	h.send(q, "m")
	h.wantBodies(h.receive(q, attempt("x")), "m")
	h.wantBodies(h.receive(q, attempt("x")))
	_, err := h.tryReceive(t.Context(), q, attempt(strings.Repeat("x", 129)))
	wantErrCode(t, err, "InvalidParameterValue", "ReceiveRequestAttemptId")
}

func TestFIFOBatchWithAMissingIDFailsAsAWhole(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q, x := h.fifo("q"), aws.String("x")
	good := types.SendMessageBatchRequestEntry{
		Id: aws.String("good"), MessageBody: x, MessageGroupId: x, MessageDeduplicationId: x,
	}
	for lacks, bad := range map[string]types.SendMessageBatchRequestEntry{
		"MessageGroupId":         {Id: x, MessageBody: x, MessageDeduplicationId: x},
		"MessageDeduplicationId": {Id: x, MessageBody: x, MessageGroupId: x},
	} {
		_, err := h.sqs.SendMessageBatch(t.Context(), &sqs.SendMessageBatchInput{
			QueueUrl: &q, Entries: []types.SendMessageBatchRequestEntry{good, bad},
		})
		wantErrCode(t, err, "InvalidParameterValue", lacks)
	}
	h.wantCounts(q, "0/0/0")
}

func TestFIFOPurgeClearsDeduplicationIDs(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.fifo("q")
	h.sendAll(q, "a1")
	_, err := h.sqs.PurgeQueue(t.Context(), &sqs.PurgeQueueInput{QueueUrl: &q})
	h.must(err)
	h.sendAll(q, "a1")
	h.wantBodies(h.receive(q), "a1")
}
