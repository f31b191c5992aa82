package examplesource

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/queue"
)

// Queue implements [admin.Queue]. It takes the same settings as the worker's source.
type Queue Config

// Depth implements [admin.Queue].
func (q Queue) Depth(ctx context.Context) (admin.QueueDepth, error) {
	waiting, inFlight, err := q.Client.Count(ctx, q.Queue)
	dead, held, deadErr := q.Client.Count(ctx, q.DeadLetters)
	depth := admin.QueueDepth{Waiting: waiting, InFlight: inFlight, DeadLetters: dead + held}
	return depth, wrapError("count", errors.Join(err, deadErr))
}

// OpenRedriver implements [admin.Queue]. The console may change m.Identity before it calls Send, so the redriven copy
// takes its identity from that field rather than from the dead letter's header.
func (q Queue) OpenRedriver(context.Context) (*admin.Redriver, error) {
	const hold = 15 * time.Minute // An operator needs time to read the dead letters.
	dead := New(Config{Client: q.Client, Queue: q.DeadLetters, Visibility: hold})
	send := func(ctx context.Context, m *queue.Message) error {
		d, err := dead.deliveryOf(m)
		if err != nil {
			return err
		}
		return wrapError("redrive", dead.move(ctx, d, q.Queue, d.headersForCopy(m.Identity)))
	}
	count := func(ctx context.Context) (int64, error) {
		depth, err := q.Depth(ctx)
		return depth.DeadLetters, err
	}
	return &admin.Redriver{Name: q.Queue, DeadLetters: dead, Count: count, Send: send, HoldTime: hold}, nil
}
