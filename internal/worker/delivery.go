package worker

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/queue"
)

// A Delivery is a message that the worker holds, from its arrival until it is settled. Its methods are for its [Job].
type Delivery struct {
	Message  *queue.Message
	Received time.Time
	// Key orders deliveries that have no group: those with the same non-empty Key run one at a time.
	Key string
	// Class keeps the failures of some messages from slowing down the others.
	Class flow.Class

	w           *Worker
	job         Job
	lane        *lane
	backsBefore uint64 // order.backs when the receive began

	// Worker.mu guards these.
	entry     flow.Entry
	index     int       // in Worker.held
	passedOn  bool      // It goes back because all slots are taken for long.
	lingers   bool      // Its ack may wait for others.
	hungSince time.Time // when its handler was first seen to ignore its context
	extendAt  time.Time // zero if no extension is to come
	decidedAt time.Time // when its job returned for the last time
	extension *extension

	// These belong to the goroutine that runs or settles the delivery.
	end      settlement
	skipping <-chan struct{} // lane.skipping when the settling began
	values   context.Context //nolint:containedctx // See SetValues.
	skipped  bool
	try      try
	refusals

	started     atomic.Bool
	startWithin atomic.Int64 // nanoseconds after Received; 0 if there is no visibility timeout
	supervision atomic.Int64 // see detached
	lost        atomic.Pointer[error]
	handler     runningHandler
}

var (
	errRevoked         = fmt.Errorf("%w: the source took it back", queue.ErrNotHeld)
	errVisibilityEnded = fmt.Errorf("%w: its visibility timeout ended before its handler started", queue.ErrNotHeld)
)

// Started reports whether the handler was called in this run of the job.
func (d *Delivery) Started() bool { return d.started.Load() }

// Skipped reports whether the worker nacks the delivery before its turn, because an earlier one failed or is slow.
func (d *Delivery) Skipped() bool { return d.skipped }

// PassedOn reports whether the worker nacks the delivery because all slots are taken by slow jobs.
func (d *Delivery) PassedOn() bool { return d.passedOn }

// Took returns the time since a settled delivery arrived. An ack that lingers keeps nobody waiting, and does not count.
func (d *Delivery) Took() time.Duration {
	if d.lingers {
		return d.decidedAt.Sub(d.Received)
	}
	return time.Since(d.Received)
}

// stopping reports whether the worker was told to stop.
func (d *Delivery) stopping() bool { return isClosed(d.w.stopped) }

// Interrupted reports whether the worker's stop ended the handler's context, or kept the handler from starting.
func (d *Delivery) Interrupted() bool { return d.w.work.Err() != nil || d.stopping() && !d.Started() }

// Lost returns why the delivery is no longer this worker's, or nil. The error wraps [queue.ErrNotHeld].
func (d *Delivery) Lost() error {
	switch cause := d.lost.Load(); {
	case cause != nil:
		return *cause
	case d.overdue():
		return errVisibilityEnded
	case isClosed(d.Message.Revoked), isClosed(d.Message.HandedOver) && !d.Started():
		return errRevoked // The monitor may not have noticed yet.
	}
	return nil
}

func (d *Delivery) loseLocked(cause error) {
	if d.lost.CompareAndSwap(nil, &cause) {
		d.extendAt = time.Time{}
		d.handler.interrupt(cause)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
