package engine

import (
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Report says how a run ended.
type Report struct {
	// State is the record's new state, or StateInProgress if Err is set.
	State store.State
	// Event names the outcome: complete, fail, release or suspect.
	Event string
	// Outcome is OutcomeApplied, OutcomeRepeated, OutcomeExhausted or OutcomeLost.
	Outcome rules.Outcome
	// Record is the last known record.
	Record store.Record
	// Delay is the handler's [RetryAfter], or 0.
	Delay time.Duration
	// Unavailable says that the handler returned [Unavailable]. State may be unknown all the same.
	Unavailable bool
	// HandlerErr is the handler's error, or a [*PanicError].
	HandlerErr error
	// NoticeErr is the error of the notice that the handler has passed to [GiveUp].
	NoticeErr error
	// Setup is set if a wrong set-up may have failed the attempt. A release has then not counted it.
	Setup *SetupFault
	// Err says why no outcome was recorded. Neither ack nor nack the message then: the record's mode recovers it.
	Err error
}

// Panicked reports whether the handler has panicked.
func (s *Report) Panicked() bool { return isPanic(s.HandlerErr) }

func isPanic(err error) bool {
	_, ok := errors.AsType[*PanicError](err)
	return ok
}

// Failure returns why the run did not complete the operation, or nil.
func (s *Report) Failure(key store.Key) error {
	wrap := func(err error) error { return &Error{Op: "run", Key: key, Err: err} }
	switch {
	case s.Err != nil && s.HandlerErr == nil:
		// The effect happened, but was not recorded. A retry with the same key will find out more.
		return wrap(fmt.Errorf("%w: %w", ErrOutcomePending, s.Err))
	case s.Err != nil:
		return wrap(fmt.Errorf("%w: %w", s.Err, s.HandlerErr))
	case s.HandlerErr == nil:
		return nil
	case s.State == store.StateFailed:
		failed := &FailedError{Reason: s.Record.Reason, HalfDone: s.Record.HalfDone()}
		return wrap(fmt.Errorf("%w: %w", failed, s.HandlerErr))
	case s.State == store.StateUnknown:
		return wrap(fmt.Errorf("%w: %w", ErrOutcomePending, s.HandlerErr))
	case s.Outcome == rules.OutcomeExhausted:
		return wrap(fmt.Errorf("%w: %w", ErrExhausted, s.HandlerErr))
	}
	return wrap(s.HandlerErr)
}
