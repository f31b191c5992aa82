package sqs_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A redriven message keeps its original send time and all of its attributes, even if it has the maximum of ten.
func TestRedriveRestoresOriginalMessage(t *testing.T) {
	for _, n := range []int{0, 4, 9, 10} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				sent := values{}
				for name, v := range tenAttrs("X", value("Binary.png", "\x00\xff")) {
					if len(sent) < n {
						sent[name] = v
					}
				}
				h.put(h.queue, "body", sent)
				m := h.take(s, 1)[0]
				if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Hour)
				url, err := s.DeadLetterURL(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				dead, err := adapter.New(h.client, url, adapter.Config{})
				if err != nil {
					t.Fatal(err)
				}
				defer closeSource(t, dead)
				d := h.take(dead, 1)[0]
				if d.DeadLetterReason != deadletter.Exhausted || d.Identity != exhausted().Identity {
					t.Errorf("got the reason %q and the identity %q", d.DeadLetterReason, d.Identity)
				}
				if err := dead.Redrive(t.Context(), d, h.queue); err != nil {
					t.Fatal(err)
				}
				if left := h.server.Messages("work-dead"); len(left) != 0 {
					t.Errorf("%d dead letters are left", len(left))
				}
				again := h.take(s, 1)[0]
				if !again.SentAt.Equal(m.SentAt) || again.DeadLetterReason != "" {
					t.Errorf("got SentAt %s and DeadLetterReason %q, want the original time %s and no reason",
						again.SentAt, again.DeadLetterReason, m.SentAt)
				}
				if again.Identity != d.Identity {
					t.Errorf("got the identity %q, want %q", again.Identity, d.Identity)
				}
				if err := s.Nack(t.Context(), again, 0); err != nil {
					t.Fatal(err)
				}
				raw := h.fetch(h.queue)
				back, err := adapter.Restore(raw.MessageAttributes)
				if err != nil || dump(back) != dump(sent) || *raw.Body != "body" {
					t.Errorf("got back %q, %v, want\n%s", dump(back), err, dump(sent))
				}
			})
		})
	}
}

// SQS resets a message's timestamp when it moves the message to a FIFO dead-letter queue, so Redrive has to estimate
// the send time. The estimate must not be later than the real time, or the message could run after its record has
// expired. Nor may it precede the move by more than the queue's retention period, or the message would be rejected as
// too old.
func TestRedriveNeverUnderestimatesAgeOfMessageMovedBySQS(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct{ told, counted time.Duration }{
		"configured retention": {4 * day, 4 * day}, "default retention": {0, 14 * day},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newFIFOHarness(t, nil)
				h.queue = h.makeQueue("few.fifo", map[string]string{
					"FifoQueue": "true", "RedrivePolicy": h.policy(h.dead, 1), "MessageRetentionPeriod": "345600",
				})
				s := h.open(adapter.Config{})
				h.sendTo("a", "a0")
				sent := h.take(s, 1)[0].SentAt
				elapse(3 * day)
				// This receive exceeds maxReceiveCount, so SQS moves the message to the dead-letter queue.
				if _, err := h.client.ReceiveMessage(t.Context(),
					&sqs.ReceiveMessageInput{QueueUrl: &h.queue}); err != nil {
					t.Fatal(err)
				}
				moved := time.Now()
				elapse(10 * day)
				dead, err := adapter.New(h.client, h.dead, adapter.Config{SourceQueueRetention: c.told})
				if err != nil {
					t.Fatal(err)
				}
				defer closeSource(t, dead)
				deadLetter := h.take(dead, 1)[0]
				if err := dead.Redrive(t.Context(), deadLetter, h.queue); err != nil {
					t.Fatal(err)
				}
				got := h.take(s, 1)[0].SentAt
				if got.After(sent) || moved.Sub(got) > c.counted+time.Minute {
					t.Errorf(
						"sent at %s, moved at %s, got SentAt %s, want between %v before the move and the send",
						sent, moved, got, c.counted)
				}
				// If the times differed, a redrive preview and the worker would disagree about the message's age.
				if ahead := deadLetter.SentAt; c.told > 0 && !ahead.Equal(got) {
					t.Errorf("SentAt is %s on the dead letter but %s after the redrive", ahead, got)
				}
			})
		})
	}
}

// If the send succeeds but the delete fails, the message ends up in both queues rather than being lost.
func TestRedriveLosesNothingWhenTheDeleteFails(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		if err := s.DeadLetter(t.Context(), h.take(s, 1)[0], exhausted()); err != nil {
			t.Fatal(err)
		}
		url, _ := s.DeadLetterURL(t.Context())
		dead, err := adapter.New(h.client, url, adapter.Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer closeSource(t, dead)
		d := h.take(dead, 1)[0]
		h.server.Inject(awstest.FailBefore("DeleteMessageBatch", 400, "AccessDenied"))
		if err := dead.Redrive(t.Context(), d, h.queue); err == nil {
			t.Error("got no error")
		}
		if len(h.left()) != 1 || len(h.server.Messages("work-dead")) != 1 {
			t.Error("want the message in both the queue and the dead-letter queue")
		}
	})
}
