package worker

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A Processor decides what happens to the messages of a [Worker]. The worker only receives, schedules and acks them.
// Package consumer supplies the Processor that claims each idempotency key and runs the handler.
type Processor interface {
	// Check is called before the first receive. The worker retries every error except [queue.ErrMisconfigured].
	Check(ctx context.Context) error
	// OnWorkerStart is called once, after Check has passed. It may start background work with [Worker.Go].
	OnWorkerStart(ctx context.Context)
	// NewTask makes the task for a delivery, and may set d.Key and d.Scope.
	// It is called in order of arrival, on the receiver's goroutine, and must not block.
	NewTask(d *Delivery) Task
	// PingStore reports whether the store responds.
	// The worker calls it after [Delivery.ReportStoreFailure] until it succeeds.
	PingStore(ctx context.Context) error
}

// A Task is the work for one delivery. The worker calls one method at a time, except for KeyAttr.
type Task interface {
	// Run does the work and says how the delivery ends, or returns [Postpone].
	// It is not called if the delivery is lost or requeued before its turn.
	Run() queue.Settlement
	// Recover says how the delivery ends after Run has panicked or ended its goroutine.
	Recover(panicErr error) queue.Settlement
	// AnnotateSettlement fills in what the source is told about a nack or dead letter,
	// whether Run or the worker decided on it. For a dead letter it may call the store, briefly.
	AnnotateSettlement(queue.Settlement) queue.Settlement
	// OnSettled is the last call. It reports how the delivery really ended, and any error of the source.
	OnSettled(ctx context.Context, how queue.Settlement, err error)
	// KeyAttr identifies the task in logs.
	KeyAttr() slog.Attr
}

// Postpone makes the worker keep the message hidden, free its slot and call [Task.Run] again after delay. It suits a
// short wait, as for a tenant's rate limit: a nack would count toward the queue's maxReceiveCount.
func Postpone(delay time.Duration) queue.Settlement {
	return queue.Settlement{Disposition: postponed, Delay: delay}
}

// postponed never reaches a source.
const postponed queue.Disposition = math.MaxUint8

// Nack requeues the message for delay.
func Nack(delay time.Duration) queue.Settlement {
	return queue.Settlement{Disposition: queue.Nacked, Delay: delay}
}
