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
	Check(ctx context.Context) CheckResult
	// OnWorkerStart is called once, after Check has passed. It may start background work with [Worker.Go].
	OnWorkerStart(ctx context.Context)
	// NewTask creates the task for a delivery and may set d.Key and d.Scope.
	// It is called in order of arrival, on the receiver's goroutine, and must not block.
	NewTask(d *Delivery) Task
	// PingStore returns an error if the store is unreachable. After [Delivery.ReportStoreFailure], the worker calls it
	// repeatedly until it succeeds.
	PingStore(ctx context.Context) error
}

// A Task is the work for one delivery. The worker calls one method at a time, except for KeyAttr.
type Task interface {
	// Run does the work and returns either the delivery's settlement or [Postpone]. It is not called if the delivery is
	// lost or requeued before its turn.
	Run() queue.Settlement
	// Recover returns the settlement to use if Run panicked or called runtime.Goexit.
	Recover(panicErr error) queue.Settlement
	// AnnotateSettlement adds details to a nack or dead letter before it is passed to the source, whether the decision
	// came from Run or from the worker. For a dead letter, it may make a brief call to the store.
	AnnotateSettlement(queue.Settlement) queue.Settlement
	// OnSettled is called last, with the settlement that was actually applied and any error from the source.
	OnSettled(ctx context.Context, settlement queue.Settlement, err error)
	// KeyAttr identifies the task in logs.
	KeyAttr() slog.Attr
}

// Postpone returns a settlement that makes the worker keep the message hidden, free its slot and call [Task.Run] again
// after delay. Use it for short waits, such as for a tenant's rate limit: unlike a nack, it does not count toward the
// queue's maxReceiveCount.
func Postpone(delay time.Duration) queue.Settlement {
	return queue.Settlement{Disposition: postponed, Delay: delay}
}

// postponed is the disposition used by Postpone. It is never passed to a source.
const postponed queue.Disposition = math.MaxUint8

// Nack returns a settlement that requeues the message for redelivery after delay.
func Nack(delay time.Duration) queue.Settlement {
	return queue.Settlement{Disposition: queue.Nacked, Delay: delay}
}

// A CheckResult is the result of the startup check.
type CheckResult struct {
	Err error // every failure, or nil if the check passed
	// SourceErr and StoreErr are the parts of Err that [Health] reports. Both are nil if only another dependency
	// failed, such as the outbox sender.
	SourceErr, StoreErr error
}
