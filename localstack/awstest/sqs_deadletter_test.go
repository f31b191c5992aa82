package awstest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func redriveTo(arn string, count any) string {
	return fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%v}`, arn, count)
}

// queueWithDLQ creates a work queue and its dead-letter queue. The work queue has a maxReceiveCount of 2 and a
// 10-second visibility timeout.
func (h *harness) queueWithDLQ() (work, dead string) {
	h.Helper()
	dead = h.queue("dead")
	return h.queue("work", "VisibilityTimeout", "10", "RedrivePolicy", redriveTo(h.arn(dead), 2)), dead
}

// exhaustReceives receives a message maxReceiveCount times, then polls once more so that it moves to the dead-letter
// queue.
func (h *harness) exhaustReceives(work string) {
	h.Helper()
	for range 2 {
		h.one(work)
		time.Sleep(10 * time.Second)
	}
	h.wantBodies(h.receive(work))
}

func TestMessageIsNotDeadLetteredUntilNextReceive(t *testing.T) {
	bubble(t, func(h *harness) {
		work, dead := h.queueWithDLQ()
		h.send(work, "m")
		for range 2 {
			h.one(work)
			time.Sleep(10 * time.Second)
		}
		h.wantCounts(work, "1/0/0") // The message does not move until the next receive.
		h.wantCounts(dead, "0/0/0")
		m := h.server.Messages("work")
		if len(m) != 1 || m[0].ReceiveCount != 2 {
			h.Errorf("got %v, want the message with 2 receives", m)
		}
	})
}

func TestInFlightMessageIsNotDeadLettered(t *testing.T) {
	bubble(t, func(h *harness) {
		work, dead := h.queueWithDLQ()
		h.send(work, "m")
		h.one(work)
		time.Sleep(10 * time.Second)
		last := h.one(work)
		h.wantBodies(h.receive(work))
		h.wantCounts(dead, "0/0/0")
		h.must(h.delete(work, last.ReceiptHandle))
		time.Sleep(time.Minute)
		h.wantBodies(h.receive(work))
		h.wantCounts(dead, "0/0/0")
	})
}

func TestDeadLetterRetentionStartsAtOriginalSendTime(t *testing.T) {
	bubble(t, func(h *harness) {
		work, dead := h.queueWithDLQ()
		h.must(h.setAttributes(dead, "MessageRetentionPeriod", "3600"))
		h.send(work, "m")
		time.Sleep(59 * time.Minute)
		h.exhaustReceives(work) // takes 20 seconds
		h.wantCounts(dead, "1/0/0")
		time.Sleep(40 * time.Second)
		h.wantCounts(dead, "0/0/0")
	})
}

func TestDeadLetterWakesLongPollOnDLQ(t *testing.T) {
	bubble(t, func(h *harness) {
		work, dead := h.queueWithDLQ()
		h.send(work, "m")
		got, took := h.longPollWhile(dead, func() {
			for range 2 {
				h.one(work, hiddenFor(1))
				time.Sleep(time.Second)
			}
			h.wantBodies(h.receive(work))
		})
		h.wantBodies(got, "m")
		if took != 2*time.Second {
			h.Errorf("received the message after %v, want 2s", took)
		}
	})
}

func TestRedrivePolicyIsValidated(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	dead, fifo := h.queue("dead"), h.queue("dead.fifo", "FifoQueue", "true")
	for name, policy := range map[string]string{
		"no such target":      redriveTo("arn:aws:sqs:us-east-1:000000000000:none", 3),
		"invalid ARN":         redriveTo("dead", 3),
		"different region":    redriveTo("arn:aws:sqs:eu-west-1:000000000000:dead", 3),
		"count too low":       redriveTo(h.arn(dead), 0),
		"count too high":      redriveTo(h.arn(dead), 1001),
		"invalid JSON":        "dead",
		"missing count":       `{"deadLetterTargetArn":"` + h.arn(dead) + `"}`,
		"queue type mismatch": redriveTo(h.arn(fifo), 3),
		"non-numeric count":   redriveTo(h.arn(dead), `"x"`),
	} {
		if err := h.create("work", "RedrivePolicy", policy); err == nil {
			t.Errorf("%s: invalid policy was accepted", name)
		} else {
			wantErrCode(t, err, "InvalidParameterValue", "RedrivePolicy")
		}
	}
	// maxReceiveCount means the same whether it is a JSON string or a number.
	work := h.queue("work", "RedrivePolicy", redriveTo(h.arn(dead), `"3"`))
	h.queue("work", "RedrivePolicy", redriveTo(h.arn(dead), 3))
	wantErrType[*types.QueueNameExists](t, h.create("work", "RedrivePolicy", redriveTo(h.arn(dead), 4)))
	h.must(h.setAttributes(work, "RedrivePolicy", ""))
	if p, ok := h.attributes(work)["RedrivePolicy"]; ok {
		t.Errorf("got policy %q after it was removed", p)
	}
}

func (h *harness) move(source, destination string) error {
	in := &sqs.StartMessageMoveTaskInput{SourceArn: &source}
	if destination != "" {
		in.DestinationArn = &destination
	}
	_, err := h.sqs.StartMessageMoveTask(h.Context(), in)
	return err
}

func TestMoveTaskSkipsMessagesItCannotMove(t *testing.T) {
	bubble(t, func(h *harness) {
		work, dead := h.queueWithDLQ()
		other := h.queue("other")
		h.send(dead, "sent here by hand")
		h.send(work, "m")
		h.exhaustReceives(work)
		h.one(dead, atMost(1)) // The first message is now in flight.
		h.must(h.move(h.arn(dead), h.arn(other)))
		h.wantCounts(dead, "0/1/0")
		h.wantCounts(other, "1/0/0")
		time.Sleep(30 * time.Second)
		h.must(h.move(h.arn(dead), "")) // The remaining message has no source queue to return to.
		h.wantCounts(dead, "1/0/0")
	})
}

func TestMoveTaskRejectsInvalidQueues(t *testing.T) {
	bubble(t, func(h *harness) {
		work, dead := h.queueWithDLQ()
		h.queue("dead.fifo", "FifoQueue", "true")
		wantErrType[*types.ResourceNotFoundException](h.T, h.move(h.arn(dead)+"x", ""))
		wantErrType[*types.ResourceNotFoundException](h.T, h.move(h.arn(dead), h.arn(dead)+"x"))
		wantErrCode(h.T, h.move(h.arn(work), ""), "InvalidParameterValue", "Dead Letter Queue")
		wantErrCode(h.T, h.move(h.arn(dead), h.arn(dead)), "InvalidParameterValue", "another queue")
		wantErrCode(h.T, h.move(h.arn(dead), h.arn(dead)+".fifo"), "InvalidParameterValue", "same type")
	})
}
