package worker

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A Processor decides what happens to the messages of a [Worker].
type Processor interface {
	// Check is called before the first receive. The worker retries every error except [queue.ErrSetup].
	Check(ctx context.Context) error
	// Start is called once, after Check has passed. It may start background work with [Worker.Go].
	Start(ctx context.Context)
	// Accept makes the job for a delivery, and may set d.Key and d.Class.
	// It is called in order of arrival, on the receiver's goroutine, and must not block.
	Accept(d *Delivery) Job
	// Ping reports whether the store answers. The worker calls it after [Delivery.StoreFailed] until it succeeds.
	Ping(ctx context.Context) error
}

// A Job is the work for one delivery. The worker calls one method at a time, except for KeyAttr.
type Job interface {
	// Run does the work and says how the delivery ends, or returns [Postpone].
	// It is not called if the delivery is lost or handed back before its turn.
	Run() queue.Disposal
	// Recover says how the delivery ends after Run has panicked or ended its goroutine.
	Recover(fault error) queue.Disposal
	// Explain fills in what the source is told about a nack or dead letter, whether Run or the worker decided on it.
	Explain(queue.Disposal) queue.Disposal
	// Settled is the last call. It reports how the delivery really ended, and any error of the source.
	Settled(ctx context.Context, how queue.Disposal, err error)
	// KeyAttr identifies the job in logs.
	KeyAttr() slog.Attr
}

// Postpone makes the worker keep the message hidden, free its slot and call [Job.Run] again after delay.
func Postpone(delay time.Duration) queue.Disposal {
	return queue.Disposal{Disposition: postponed, Delay: delay}
}

// postponed never reaches a source.
const postponed queue.Disposition = math.MaxUint8

// Nack hands the message back for delay.
func Nack(delay time.Duration) queue.Disposal {
	return queue.Disposal{Disposition: queue.Nacked, Delay: delay}
}
