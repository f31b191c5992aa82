package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// received gives a queue and a message of it that is hidden for some seconds.
func (w *world) received(ctx context.Context, visibility int32) (*queue, message, error) {
	q, err := w.queue(ctx)
	if err != nil {
		return nil, message{}, err
	}
	if _, err := q.send(ctx, "x"); err != nil {
		return nil, message{}, err
	}
	m, err := q.receiveOne(ctx, visibility)
	return q, m, err
}

// hiddenAsAsked: a receive's visibility timeout overrides the queue's.
func hiddenAsAsked(ctx context.Context, w *world) error {
	q, _, err := w.received(ctx, 4) // a queue's own is 30 s
	if err != nil {
		return err
	}
	if err := q.expectNone(ctx, "within its visibility", 2); err != nil {
		return err
	}
	start := time.Now()
	m, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if took := time.Since(start); took > 12*time.Second || receives(m) != "2" {
		return contradicted("it came back %v after the end of its visibility of 4 s, at receive %s", took, receives(m))
	}
	return nil
}

// extended: a change of visibility counts from the call, and may prolong as well as shorten.
func extended(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 4)
	if err != nil {
		return err
	}
	if err := q.hide(ctx, m, 10); err != nil {
		return err
	}
	if err := q.expectNone(ctx, "within the longer visibility", 6); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

// givenBack: a visibility of 0 makes a message receivable at once.
func givenBack(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 600)
	if err != nil {
		return err
	}
	if err := q.hide(ctx, m, 0); err != nil {
		return err
	}
	_, err = q.receiveOne(ctx, 30)
	return err
}

const twelveHours = 43200

// twelveHoursInAll: an extension beyond 12 hours after the receive is refused, and the message stays held. Neither the
// code nor the text says that the handle has expired.
func twelveHoursInAll(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 60)
	if err != nil {
		return err
	}
	if err := pause(ctx, 3*time.Second); err != nil {
		return err
	}
	err = q.hide(ctx, m, twelveHours)
	const tooLong = "a visibility that ends 12 h and 3 s after the receipt"
	if e := wantRefusal(tooLong, err, "InvalidParameterValue"); e != nil {
		return e
	}
	if handleIsOver(err) {
		return contradicted("the adapter would take the refusal for a lost message: %v", err)
	}
	if err := q.hide(ctx, m, twelveHours-60); err != nil { // what is left, and a margin
		return contradicted("after the refusal the message could not be hidden for less: %v", err)
	}
	return q.remove(ctx, m)
}

// beyondTwelveHours: more than 12 hours is refused by a receive as well.
func beyondTwelveHours(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 60)
	if err != nil {
		return err
	}
	err = q.hide(ctx, m, twelveHours+1)
	if err := wantRefusal("a visibility of 43,201 s", err, "InvalidParameterValue"); err != nil {
		return err
	}
	_, err = q.poll(ctx, 1, twelveHours+1, 0)
	return wantRefusal("a receive with a visibility of 43,201 s", err, "InvalidParameterValue")
}

// wakesForExpired: a long poll that waits is answered when a hidden message becomes visible.
func wakesForExpired(ctx context.Context, w *world) error {
	q, _, err := w.received(ctx, 3)
	if err != nil {
		return err
	}
	start := time.Now()
	if _, err := q.receiveOne(ctx, 30); err != nil {
		return err
	}
	if took := time.Since(start); took > 15*time.Second {
		return contradicted("the poll was answered after %v, the message was visible after 3 s", took)
	}
	return nil
}

// settingsAreTold: GetQueueAttributes gives the settings as they were made, as text.
func settingsAreTold(ctx context.Context, w *world) error {
	want := map[string]string{
		"VisibilityTimeout": "77", "MessageRetentionPeriod": "1209600", "MaximumMessageSize": "2048",
	}
	var list []string
	for name, v := range want {
		list = append(list, name, v)
	}
	q, err := w.queue(ctx, list...)
	if err != nil {
		return err
	}
	got, err := q.attributes(ctx)
	if err != nil {
		return err
	}
	for name, v := range want {
		if got[name] != v {
			return contradicted("%s was set to %s and is told as %q", name, v, got[name])
		}
	}
	plain, err := w.queue(ctx)
	if err != nil {
		return err
	}
	if got, err = plain.attributes(ctx); err != nil {
		return err
	}
	defaults := map[string]string{
		"VisibilityTimeout": "30", "MessageRetentionPeriod": "345600",
		"MaximumMessageSize": strconv.Itoa(maxMessageBytes),
	}
	for name, v := range defaults {
		if got[name] != v {
			return contradicted("%s of a new queue is %q, not %s", name, got[name], v)
		}
	}
	return nil
}

type message = types.Message

// noHandle: a malformed receipt handle is refused as invalid.
func noHandle(ctx context.Context, w *world) error {
	q, err := w.queue(ctx)
	if err != nil {
		return err
	}
	m := message{ReceiptHandle: aws.String("this is no handle")}
	err = q.remove(ctx, m)
	if err := wantRefusal("deleting with text that is no handle", err, "ReceiptHandleIsInvalid"); err != nil {
		return err
	}
	return wantRefusal("hiding with text that is no handle", q.hide(ctx, m, 10), "ReceiptHandleIsInvalid")
}

// deletedTwice: deleting a message again succeeds.
func deletedTwice(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 30)
	if err != nil {
		return err
	}
	if err := q.remove(ctx, m); err != nil {
		return err
	}
	if err := q.remove(ctx, m); err != nil {
		return contradicted("the second delete: %v", err)
	}
	failed, err := q.removeBatch(ctx, m)
	if err == nil && len(failed) > 0 {
		return contradicted("the third delete, in a batch: %s %s",
			aws.ToString(failed[0].Code), aws.ToString(failed[0].Message))
	}
	return err
}

// hiddenAfterDelete: changing a deleted message's visibility is refused because the handle has expired.
func hiddenAfterDelete(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 30)
	if err != nil {
		return err
	}
	if err := q.remove(ctx, m); err != nil {
		return err
	}
	return wantExpired("hiding a deleted message", q.hide(ctx, m, 10))
}

// hiddenAfterExpiry: a visibility change between the timeout and the redelivery is either made or refused as expired.
func hiddenAfterExpiry(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 1)
	if err != nil {
		return err
	}
	if err := pause(ctx, 3*time.Second); err != nil {
		return err
	}
	return wantDoneOrExpired("hiding a message whose visibility has ended", q.hide(ctx, m, 10))
}

// deletedAfterExpiry: on a standard queue, a delete between the visibility timeout and the redelivery either works or
// is refused as expired.
func deletedAfterExpiry(ctx context.Context, w *world) error {
	q, m, err := w.received(ctx, 1)
	if err != nil {
		return err
	}
	if err := pause(ctx, 3*time.Second); err != nil {
		return err
	}
	if err := q.remove(ctx, m); err != nil {
		return wantDoneOrExpired("deleting a message whose visibility has ended", err)
	}
	return q.expectNone(ctx, "after it was deleted", 3)
}

// staleHandle: after a redelivery, calls with the old handle are either accepted or refused as expired.
func staleHandle(ctx context.Context, w *world) error {
	q, older, err := w.received(ctx, 1)
	if err != nil {
		return err
	}
	newer, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if err := wantDoneOrExpired("hiding with an older handle", q.hide(ctx, older, 20)); err != nil {
		return err
	}
	if err := wantDoneOrExpired("deleting with an older handle", q.remove(ctx, older)); err != nil {
		return err
	}
	return wantDoneOrExpired("deleting with the newest handle after that", q.remove(ctx, newer))
}

// handleIsOver copies the rule in adapters/sqs/errors.go for an expired receipt handle. InvalidParameterValue also
// covers errors that leave the message held, so the error's text decides.
func handleIsOver(err error) bool {
	switch codeOf(err) {
	case "ReceiptHandleIsInvalid", "MessageNotInflight":
		return true
	case "InvalidParameterValue":
		said := strings.ToLower(err.Error())
		return strings.Contains(said, "receipthandle") || strings.Contains(said, "receipt handle")
	}
	return false
}
