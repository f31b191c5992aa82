package main

import (
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

type message = types.Message

// noHandle: a malformed receipt handle is refused as invalid.
func noHandle(ctx context.Context, w *world) error {
	q, err := w.queue(ctx)
	if err != nil {
		return err
	}
	m := message{ReceiptHandle: aws.String("this is no handle")}
	if err := refused("deleting with text that is no handle", q.remove(ctx, m), "ReceiptHandleIsInvalid"); err != nil {
		return err
	}
	return refused("hiding with text that is no handle", q.hide(ctx, m, 10), "ReceiptHandleIsInvalid")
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
		return seen("the second delete: %v", err)
	}
	failed, err := q.removeBatch(ctx, m)
	if err == nil && len(failed) > 0 {
		return seen("the third delete, in a batch: %s %s",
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
	return over("hiding a deleted message", q.hide(ctx, m, 10))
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
	return overOrDone("hiding a message whose visibility has ended", q.hide(ctx, m, 10))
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
		return overOrDone("deleting a message whose visibility has ended", err)
	}
	return q.none(ctx, "after it was deleted", 3)
}

// staleHandle: after a redelivery, calls with the old handle are either accepted or refused as expired.
func staleHandle(ctx context.Context, w *world) error {
	q, older, err := w.received(ctx, 1)
	if err != nil {
		return err
	}
	newer, err := q.one(ctx, 30)
	if err != nil {
		return err
	}
	if err := overOrDone("hiding with an older handle", q.hide(ctx, older, 20)); err != nil {
		return err
	}
	if err := overOrDone("deleting with an older handle", q.remove(ctx, older)); err != nil {
		return err
	}
	return overOrDone("deleting with the newest handle after that", q.remove(ctx, newer))
}
