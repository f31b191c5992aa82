package engine

import (
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Report says how a run ended.
type Report struct {
	// State is the record's new state, or StateInProgress if Err is set.
	State store.State
	// Event names the outcome: complete, fail, release or suspect.
	Event string
	// Outcome is outcome.Applied, outcome.Repeated, outcome.Exhausted or outcome.Lost.
	Outcome outcome.Outcome
	// Record is the last known record.
	Record store.Record
	// Delay is the handler's [RetryAfter], or 0.
	Delay time.Duration
	// Unavailable says that the handler returned [Unavailable]. State may be unknown all the same.
	Unavailable bool
	// HandlerErr is the handler's error, or a [*outcome.PanicError].
	HandlerErr error
	// NoticeErr is the error of the notice that the handler has passed to [GiveUp].
	NoticeErr error
	// Setup is set if a wrong set-up may have failed the attempt. A release has then not counted it.
	Setup *SetupFault
	// Err says why no outcome was recorded. Neither ack nor nack the message then: the record's mode recovers it.
	Err error
}

// Panicked reports whether the handler has panicked.
func (r *Report) Panicked() bool { return isPanic(r.HandlerErr) }

func isPanic(err error) bool {
	_, ok := errors.AsType[*outcome.PanicError](err)
	return ok
}

// Failure returns why the run did not complete the operation, or nil.
func (r *Report) Failure(key store.Key) error {
	wrap := func(err error) error { return &Error{Op: "run", Key: key, Err: err} }
	switch {
	case r.Err != nil && r.HandlerErr == nil:
		// The effect happened, but was not recorded. A retry with the same key will find out more.
		return wrap(fmt.Errorf("%w: %w", outcome.ErrOutcomePending, r.Err))
	case r.Err != nil:
		return wrap(fmt.Errorf("%w: %w", r.Err, r.HandlerErr))
	case r.HandlerErr == nil:
		return nil
	case r.State == store.StateFailed, r.State == store.StateTerminated:
		return wrap(fmt.Errorf("%w: %w", FailureOf(r.Record), r.HandlerErr))
	case r.State == store.StateUnknown:
		return wrap(fmt.Errorf("%w: %w", outcome.ErrOutcomePending, r.HandlerErr))
	case r.Outcome == outcome.Exhausted:
		return wrap(fmt.Errorf("%w: %w", outcome.ErrExhausted, r.HandlerErr))
	}
	return wrap(r.HandlerErr)
}

// FailureOf returns the error that a caller gets from a failed or terminated record.
func FailureOf(rec store.Record) *outcome.FailedError {
	return &outcome.FailedError{Reason: rec.Reason, MayHaveEffect: rec.State == store.StateTerminated}
}

// A Fate says what the record means for the message that asked for the operation.
// A consumer and dedupe.Do share it, and each adds its own delays.
type Fate uint8

// The fates. The zero value keeps the message.
const (
	FateRetry      Fate = iota // the record is retryable, so the message must come back
	FateBusy                   // another attempt is running
	FatePending                // the outcome is unknown, and a reconciler may find it out
	FateUnrecorded             // the outcome was not recorded, or another worker owns the operation now
	FateDone                   // the operation completed, now or earlier

	// These fates are final: the message becomes a dead letter.

	FateFailed     // the operation has failed, or is terminated
	FateDeclined   // it was declined, but an earlier attempt may have taken effect; only a person can tell
	FateExhausted  // its attempts are used up
	FateKeyReuse   // the key belongs to another request
	FateSharedName // the record belongs to an HTTP route or a producer
)

// Final reports whether a retry cannot help until a person acts.
func (f Fate) Final() bool { return f >= FateFailed }

// Fate is for an answer without an operation to run.
func (a *Answer) Fate() Fate {
	switch a.Outcome { //nolint:exhaustive // A refused claim is retried, which is always safe.
	case outcome.Replay:
		return FateDone
	case outcome.Busy:
		return FateBusy
	case outcome.Pending:
		return fateOfUnknown(&a.Record)
	case outcome.Failed:
		return FateFailed
	case outcome.Exhausted:
		return FateExhausted
	case outcome.Mismatch:
		if a.otherRole {
			return FateSharedName
		}
		return FateKeyReuse
	}
	return FateRetry
}

// Fate is for the message whose handler has run.
func (r *Report) Fate() Fate {
	switch {
	case r.Err != nil:
		return FateUnrecorded
	case r.State == store.StateCompleted:
		return FateDone
	case r.Outcome == outcome.Exhausted && r.Event == (rules.Fail{}).Name():
		return FateDeclined
	case r.Outcome == outcome.Exhausted:
		return FateExhausted
	case r.State == store.StateFailed, r.State == store.StateTerminated:
		return FateFailed
	case r.State == store.StateUnknown:
		return fateOfUnknown(&r.Record)
	case r.State == store.StateRetryable:
		return FateRetry
	}
	return FateUnrecorded
}

func fateOfUnknown(rec *store.Record) Fate {
	if rec.Attention.Reasons&store.AttentionDeclined != 0 { // No reconciler will answer.
		return FateDeclined
	}
	return FatePending
}
