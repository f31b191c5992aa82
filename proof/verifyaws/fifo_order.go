package main

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// twoGroups creates a FIFO queue that holds n messages of group a, and one of group b after them.
func (w *world) twoGroups(ctx context.Context, n int) (*queue, error) {
	q, err := w.fifo(ctx)
	if err != nil {
		return nil, err
	}
	for i := range n {
		if _, err := q.send(ctx, strconv.Itoa(i), group("a")); err != nil {
			return nil, err
		}
	}
	_, err = q.send(ctx, "b", group("b"))
	return q, err
}

// ofGroup are the bodies of one group, in their order.
func ofGroup(ms []message, name string) []string {
	return bodies(slices.DeleteFunc(slices.Clone(ms), func(m message) bool {
		return system(m, types.MessageSystemAttributeNameMessageGroupId) != name
	}))
}

// groupInOrder: messages of a group come in the order of sending, also several of them in one receive.
func groupInOrder(ctx context.Context, w *world) error {
	q, err := w.twoGroups(ctx, 5)
	if err != nil {
		return err
	}
	ms, err := q.receiveSeveral(ctx, 6, 60)
	if err != nil {
		return err
	}
	if got := ofGroup(ms, "a"); !slices.Equal(got, []string{"0", "1", "2", "3", "4"}) {
		return contradicted("the group came as %v", got)
	}
	return nil
}

// groupWaits: while a message of a group is held, none behind it comes, and those of other groups do.
func groupWaits(ctx context.Context, w *world) error {
	q, err := w.twoGroups(ctx, 3)
	if err != nil {
		return err
	}
	head, err := q.receiveOne(ctx, 60)
	if err != nil {
		return err
	}
	if got := bodies([]message{head}); got[0] != "0" {
		return contradicted("the first message to come was %v", got)
	}
	other, err := q.receiveSeveral(ctx, 1, 60)
	if err != nil {
		return err
	}
	if got := bodies(other); got[0] != "b" {
		return contradicted("while the head of a group was held, %v came", got)
	}
	if err := q.expectNone(ctx, "while both groups are held", 2); err != nil {
		return err
	}
	if err := q.remove(ctx, head); err != nil {
		return err
	}
	next, err := q.receiveOne(ctx, 60)
	if err == nil && bodies([]message{next})[0] != "1" {
		return contradicted("after the head was deleted, %v came", bodies([]message{next}))
	}
	return err
}

// backInOrder: messages of a group that are handed back, head first, come again in their order.
func backInOrder(ctx context.Context, w *world) error {
	q, err := w.twoGroups(ctx, 3)
	if err != nil {
		return err
	}
	ms, err := q.receiveSeveral(ctx, 4, 60)
	if err != nil {
		return err
	}
	for _, m := range ms {
		if err := q.hide(ctx, m, 0); err != nil {
			return err
		}
	}
	again, err := q.receiveSeveral(ctx, 4, 60)
	if err != nil {
		return err
	}
	if got := ofGroup(again, "a"); !slices.Equal(got, []string{"0", "1", "2"}) {
		return contradicted("the group came again as %v", got)
	}
	return nil
}

// delayedHead: while a head that was handed back with a delay is hidden, what is behind it does not come.
func delayedHead(ctx context.Context, w *world) error {
	q, err := w.fifo(ctx)
	if err != nil {
		return err
	}
	for _, body := range []string{"0", "1"} {
		if _, err := q.send(ctx, body, group("a")); err != nil {
			return err
		}
	}
	head, err := q.receiveOne(ctx, 60)
	if err != nil {
		return err
	}
	if err := q.hide(ctx, head, 6); err != nil {
		return err
	}
	if err := q.expectNone(ctx, "while the head is hidden", 3); err != nil {
		return err
	}
	again, err := q.receiveOne(ctx, 60)
	if err == nil && bodies([]message{again})[0] != "0" {
		return contradicted("%v came before the head", bodies([]message{again}))
	}
	return err
}

// staleOnFIFO: after the visibility timeout, a FIFO handle is either accepted or refused as expired. After a
// redelivery, the old handle cannot delete the message.
func staleOnFIFO(ctx context.Context, w *world) error {
	q, err := w.fifo(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, "x", group("a")); err != nil {
		return err
	}
	older, err := q.receiveOne(ctx, 1)
	if err != nil {
		return err
	}
	if err := pause(ctx, 2*time.Second); err != nil {
		return err
	}
	newer, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if err := wantDoneOrExpired("deleting with an older handle", q.remove(ctx, older)); err != nil {
		return err
	}
	if err := wantDoneOrExpired("hiding with an older handle", q.hide(ctx, older, 20)); err != nil {
		return err
	}
	if err := q.hide(ctx, newer, 0); err != nil {
		return contradicted("after calls with an older handle the newest one no longer counts: %v", err)
	}
	again, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	return q.remove(ctx, again)
}

// expiredOnFIFO: a delete between the visibility timeout and the redelivery is either accepted or refused as expired.
func expiredOnFIFO(ctx context.Context, w *world) error {
	q, err := w.fifo(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, "x", group("a")); err != nil {
		return err
	}
	m, err := q.receiveOne(ctx, 1)
	if err != nil {
		return err
	}
	if err := pause(ctx, 3*time.Second); err != nil {
		return err
	}
	return wantDoneOrExpired("deleting a message whose visibility has ended", q.remove(ctx, m))
}

// fifoAttributes: group, deduplication id and a rising sequence number come with the system attributes.
func fifoAttributes(ctx context.Context, w *world) error {
	q, err := w.fifo(ctx)
	if err != nil {
		return err
	}
	const count = 8 // numbers that are random rise as well, once in 40,320 times
	for i := range count {
		if _, err := q.send(ctx, strconv.Itoa(i), group("a", "d"+strconv.Itoa(i))); err != nil {
			return err
		}
	}
	ms, err := q.receiveSeveral(ctx, count, 60)
	if err != nil {
		return err
	}
	last := ""
	for i, m := range ms {
		n := system(m, types.MessageSystemAttributeNameSequenceNumber)
		if system(m, types.MessageSystemAttributeNameMessageGroupId) != "a" ||
			system(m, types.MessageSystemAttributeNameMessageDeduplicationId) != "d"+strconv.Itoa(i) {
			return contradicted("message %d has %v", i, m.Attributes)
		}
		if n == "" || len(n) < len(last) || (len(n) == len(last) && n <= last) {
			return contradicted("message %d has the sequence number %q, the one before had %q", i, n, last)
		}
		last = n
	}
	return nil
}

// groupNeeded: a FIFO queue takes no message without a group, nor one without an id for deduplication.
func groupNeeded(ctx context.Context, w *world) error {
	q, err := w.fifo(ctx)
	if err != nil {
		return err
	}
	_, err = q.send(ctx, "x")
	if err := wantRefusal("a message without a group", err, "MissingParameter", "InvalidParameterValue"); err != nil {
		return err
	}
	_, err = q.send(ctx, "x", group("a"), func(in *sqs.SendMessageInput) { in.MessageDeduplicationId = nil })
	return wantRefusal("a message without an id for deduplication", err, "InvalidParameterValue", "MissingParameter")
}

// deadLettered returns a FIFO queue with its dead-letter queue and the message that SQS moved there.
func (w *world) deadLettered(ctx context.Context, dedup string) (q, dead *queue, before, after message, err error) {
	if q, dead, err = w.withDeadLetterQueue(ctx, w.fifo); err != nil {
		return nil, nil, before, after, err
	}
	withKey := attributes(map[string]types.MessageAttributeValue{"Idempotency-Key": stringValue("k")})
	if _, err = q.send(ctx, "x", group("a", dedup), withKey); err != nil {
		return nil, nil, before, after, err
	}
	before, after, err = q.moveToDeadLetters(ctx, dead)
	return q, dead, before, after, err
}

// movedInGroup: SQS moves a message of a FIFO queue with its group, body and attributes, and the group goes on.
func movedInGroup(ctx context.Context, w *world) error {
	q, _, _, after, err := w.deadLettered(ctx, "d1")
	if err != nil {
		return err
	}
	if system(after, types.MessageSystemAttributeNameMessageGroupId) != "a" ||
		aws.ToString(after.MessageAttributes["Idempotency-Key"].StringValue) != "k" {
		return contradicted("it came with %v and %v", after.Attributes, after.MessageAttributes)
	}
	if _, err := q.send(ctx, "next", group("a")); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

// movedByOwnID: in the dead-letter queue, the message's id takes the place of its deduplication id.
func movedByOwnID(ctx context.Context, w *world) error {
	_, _, before, after, err := w.deadLettered(ctx, "d1")
	if err != nil {
		return err
	}
	got := system(after, types.MessageSystemAttributeNameMessageDeduplicationId)
	if got != aws.ToString(before.MessageId) {
		return contradicted("its deduplication id was d1, and is %q after the move; its message id was %s",
			got, aws.ToString(before.MessageId))
	}
	return nil
}

// redriveOnFIFO: a redrive moves it back with its group, and is not taken for a duplicate of the first sending.
func redriveOnFIFO(ctx context.Context, w *world) error {
	q, dead, _, after, err := w.deadLettered(ctx, "d1")
	if err != nil {
		return err
	}
	if err := dead.hide(ctx, after, 0); err != nil {
		return err
	}
	again, err := q.redriven(ctx, dead)
	if err == nil && system(again, types.MessageSystemAttributeNameMessageGroupId) != "a" {
		return contradicted("it came back with %v", again.Attributes)
	}
	return err
}
