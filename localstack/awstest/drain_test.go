//go:build long

package awstest_test

import (
	"strconv"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// fill sends n messages numbered from zero; n must be a multiple of ten. If groups is positive, the messages are
// distributed round-robin across that many groups.
func (h *harness) fill(q string, n, groups int) {
	h.Helper()
	for at := 0; at < n; at += 10 {
		list := entries(10)
		for i := range list {
			list[i].MessageBody = aws.String(strconv.Itoa(at + i))
			if groups > 0 {
				list[i].MessageGroupId, list[i].MessageDeduplicationId = aws.String(strconv.Itoa((at+i)%groups)),
					list[i].MessageBody
			}
		}
		_, err := h.sendBatch(q, list...)
		h.must(err)
	}
}

// drain receives and deletes messages until the queue is empty, and returns their bodies in the order received.
func (h *harness) drain(q string) []string {
	h.Helper()
	var got []string
	for {
		list := h.receive(q)
		if len(list) == 0 {
			return got
		}
		var done []types.DeleteMessageBatchRequestEntry
		for _, m := range list {
			got = append(got, *m.Body)
			done = append(done, types.DeleteMessageBatchRequestEntry{Id: m.MessageId, ReceiptHandle: m.ReceiptHandle})
		}
		_, err := h.sqs.DeleteMessageBatch(h.Context(), &sqs.DeleteMessageBatchInput{QueueUrl: &q, Entries: done})
		h.must(err)
	}
}

// This test would take minutes if each receive or delete scanned the whole queue.
func TestLongQueueDrains(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ n, groups int }{
		"standard": {20_000, 0}, "one group": {4_000, 1}, "a thousand groups": {4_000, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHarness(t)
			q := h.queue("standard")
			if c.groups > 0 {
				q = h.fifo("q")
			}
			h.fill(q, c.n, c.groups)
			got := h.drain(q)
			if len(got) != c.n {
				t.Fatalf("got %d messages, want %d", len(got), c.n)
			}
			last := map[int]int{} // last message number seen in each group
			for _, body := range got {
				i, _ := strconv.Atoi(body)
				g := i % max(c.groups, 1)
				if before, ok := last[g]; ok && i <= before {
					t.Fatalf("message %d came after %d", i, before)
				}
				last[g] = i
			}
			h.wantCounts(q, "0/0/0")
		})
	}
}
