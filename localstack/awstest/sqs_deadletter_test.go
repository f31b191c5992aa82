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

// withDead makes a queue whose messages go to another after two receives of ten seconds.
func (r *rig) withDead() (work, dead string) {
	r.Helper()
	dead = r.queue("dead")
	return r.queue("work", "VisibilityTimeout", "10", "RedrivePolicy", redriveTo(r.arn(dead), 2)), dead
}

// wear receives a message as often as it can be, and lets it become a dead letter.
func (r *rig) wear(work string) {
	r.Helper()
	for range 2 {
		r.one(work)
		time.Sleep(10 * time.Second)
	}
	r.wantBodies(r.receive(work))
}

func TestDeadLetterAfterTooManyReceives(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		sent := r.send(work, "m", with(values{"k": text("v")}))
		r.send(work, "delayed", delayed(900))
		r.wear(work)
		r.wantCounts(work, "0/0/1")
		m := r.one(dead)
		a := m.Attributes
		if *m.MessageId != *sent.MessageId || *m.MessageAttributes["k"].StringValue != "v" ||
			a["DeadLetterQueueSourceArn"] != r.arn(work) {
			r.Errorf("got id %s, attributes %v, %v, want id %s, its attribute and the source",
				*m.MessageId, m.MessageAttributes, a, *sent.MessageId)
		}
		// It keeps when it was sent and first received, and its count goes on.
		if a["SentTimestamp"] != "946684800000" ||
			a["ApproximateFirstReceiveTimestamp"] != "946684800000" || receives(m) != 3 {
			r.Errorf("got %v, want the first times and a count of 3", a)
		}
	})
}

func TestDeadLetterNeedsARedeliveryToMove(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		r.send(work, "m")
		for range 2 {
			r.one(work)
			time.Sleep(10 * time.Second)
		}
		r.wantCounts(work, "1/0/0") // nobody has asked since
		r.wantCounts(dead, "0/0/0")
		m := r.server.Messages("work")
		if len(m) != 1 || m[0].Receives != 2 {
			r.Errorf("got %v, want the message with 2 receives", m)
		}
	})
}

func TestDeadLetterIsNotMadeWhileInFlight(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		r.send(work, "m")
		r.one(work)
		time.Sleep(10 * time.Second)
		last := r.one(work)
		r.wantBodies(r.receive(work))
		r.wantCounts(dead, "0/0/0")
		r.must(r.delete(work, last.ReceiptHandle))
		time.Sleep(time.Minute)
		r.wantBodies(r.receive(work))
		r.wantCounts(dead, "0/0/0")
	})
}

func TestDeadLetterExpiresByTheTimeItWasFirstSent(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		r.must(r.setAttributes(dead, "MessageRetentionPeriod", "3600"))
		r.send(work, "m")
		time.Sleep(59 * time.Minute)
		r.wear(work) // takes 20 seconds
		r.wantCounts(dead, "1/0/0")
		time.Sleep(40 * time.Second)
		r.wantCounts(dead, "0/0/0")
	})
}

func TestDeadLetterWakesALongPollOfItsQueue(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		r.send(work, "m")
		got, took := r.polled(dead, func() {
			for range 2 {
				r.one(work, hiddenFor(1))
				time.Sleep(time.Second)
			}
			r.wantBodies(r.receive(work))
		})
		r.wantBodies(got, "m")
		if took != 2*time.Second {
			r.Errorf("got it after %v, want 2s", took)
		}
	})
}

func TestRedrivePolicyIsChecked(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	dead, fifo := r.queue("dead"), r.queue("dead.fifo", "FifoQueue", "true")
	for name, policy := range map[string]string{
		"no such target":  redriveTo("arn:aws:sqs:us-east-1:000000000000:none", 3),
		"no ARN":          redriveTo("dead", 3),
		"another region":  redriveTo("arn:aws:sqs:eu-west-1:000000000000:dead", 3),
		"count too low":   redriveTo(r.arn(dead), 0),
		"count too high":  redriveTo(r.arn(dead), 1001),
		"no JSON":         "dead",
		"no count":        `{"deadLetterTargetArn":"` + r.arn(dead) + `"}`,
		"the other type":  redriveTo(r.arn(fifo), 3),
		"count no number": redriveTo(r.arn(dead), `"x"`),
	} {
		if err := r.create("work", "RedrivePolicy", policy); err == nil {
			t.Errorf("%s: accepted", name)
		} else {
			coded(t, err, "InvalidParameterValue", "RedrivePolicy")
		}
	}
	// As a string the count means the same.
	work := r.queue("work", "RedrivePolicy", redriveTo(r.arn(dead), `"3"`))
	r.queue("work", "RedrivePolicy", redriveTo(r.arn(dead), 3))
	typed[*types.QueueNameExists](t, r.create("work", "RedrivePolicy", redriveTo(r.arn(dead), 4)))
	r.must(r.setAttributes(work, "RedrivePolicy", ""))
	if p, ok := r.attributes(work)["RedrivePolicy"]; ok {
		t.Errorf("got policy %q after it was taken away", p)
	}
}

func (r *rig) move(source, destination string) error {
	in := &sqs.StartMessageMoveTaskInput{SourceArn: &source}
	if destination != "" {
		in.DestinationArn = &destination
	}
	_, err := r.sqs.StartMessageMoveTask(r.Context(), in)
	return err
}

func TestMoveTaskBringsDeadLettersBack(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		sent := r.send(work, "m", with(values{"k": text("v")}))
		r.wear(work)
		r.must(r.move(r.arn(dead), ""))
		r.wantCounts(dead, "0/0/0")
		m := r.one(work)
		// A new message to SQS: what a consumer may rely on is in its attributes.
		if *m.MessageId == *sent.MessageId || receives(m) != 1 ||
			m.Attributes["SentTimestamp"] != "946684820000" || *m.MessageAttributes["k"].StringValue != "v" {
			r.Errorf("got %v %v, want a new id and time, a count of 1, and the attribute", *m.MessageId, m.Attributes)
		}
	})
}

func TestMoveTaskLeavesWhatItCannotMove(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		other := r.queue("other")
		r.send(dead, "sent here by hand")
		r.send(work, "m")
		r.wear(work)
		r.one(dead, atMost(1)) // the first is in flight
		r.must(r.move(r.arn(dead), r.arn(other)))
		r.wantCounts(dead, "0/1/0")
		r.wantCounts(other, "1/0/0")
		time.Sleep(30 * time.Second)
		r.must(r.move(r.arn(dead), "")) // it came from no queue
		r.wantCounts(dead, "1/0/0")
	})
}

func TestMoveTaskRefused(t *testing.T) {
	bubble(t, func(r *rig) {
		work, dead := r.withDead()
		r.queue("dead.fifo", "FifoQueue", "true")
		typed[*types.ResourceNotFoundException](r.T, r.move(r.arn(dead)+"x", ""))
		typed[*types.ResourceNotFoundException](r.T, r.move(r.arn(dead), r.arn(dead)+"x"))
		coded(r.T, r.move(r.arn(work), ""), "InvalidParameterValue", "Dead Letter Queue")
		coded(r.T, r.move(r.arn(dead), r.arn(dead)), "InvalidParameterValue", "another queue")
		coded(r.T, r.move(r.arn(dead), r.arn(dead)+".fifo"), "InvalidParameterValue", "same type")
	})
}
