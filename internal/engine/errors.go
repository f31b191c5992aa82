package engine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/store"
)

// Package dedupe publishes and explains these errors.
var (
	ErrKeyReuse  = errors.New("idempotency_key_reuse")
	ErrOtherRole = errors.New("operation_name_shared: an HTTP route (or SendTx) and a worker use one operation name; " +
		"rename the route's operation")
	ErrInProgress     = errors.New("request_in_progress")
	ErrOutcomePending = errors.New("outcome_pending")
	ErrFailed         = errors.New("operation_failed")
	ErrExhausted      = errors.New("attempts_exhausted")
	ErrNoResult       = errors.New("completed_without_result")
)

// Causes of a handler's cancelled context.
var (
	ErrLeaseLost    = errors.New("lease lost")
	ErrLeaseExpired = errors.New("lease expired: the store did not confirm it in time")
	ErrDraining     = sentinel.ErrDraining
)

// An Error says which call of a [Ledger] failed, for which operation, and why. Its text shows only the key's hash.
type Error struct {
	Op  string // the ledger's call, for example "claim"
	Key store.Key
	Err error
}

// Error implements error.
func (e *Error) Error() string {
	return fmt.Sprintf("dedupe: %s %s: %v", e.Op, e.Key, e.Err)
}

// Unwrap gives the cause.
func (e *Error) Unwrap() error { return e.Err }

// InProgressError says that another attempt is running. It matches [ErrInProgress].
type InProgressError struct {
	RetryAfter time.Duration // the time left on that attempt's lease
}

// Error implements error.
func (e *InProgressError) Error() string {
	return fmt.Sprintf("%v: retry after %v", ErrInProgress, e.RetryAfter)
}

// Is matches [ErrInProgress].
func (e *InProgressError) Is(target error) bool { return target == ErrInProgress }

// FailedError is the stored failure of an operation. It matches [ErrFailed].
type FailedError struct {
	Reason   string
	HalfDone bool // a person has failed it although a step had taken effect
}

// Error implements error.
func (e *FailedError) Error() string {
	if e.HalfDone {
		return fmt.Sprintf("%v after a step had taken effect, so never repeat it with a new key: %s", ErrFailed,
			e.Reason)
	}
	return fmt.Sprintf("%v: %s", ErrFailed, e.Reason)
}

// Is matches [ErrFailed].
func (e *FailedError) Is(target error) bool { return target == ErrFailed }

// IsAny reports whether err matches one of the targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// A PanicError stands for a handler's panic. It counts as a plain error, because a panic proves nothing.
type PanicError struct {
	Value any
	Stack []byte
}

// Error implements error.
func (e *PanicError) Error() string { return "handler panicked with " + guard.Text(e.Value) }

var errGoexit = &PanicError{Value: errors.New("handler ended its goroutine")}

type neverStartedError struct{ cause error }

func (e *neverStartedError) Error() string {
	return fmt.Sprintf("the handler was not started, since the claim's answer came too late: %v", e.cause)
}

func (e *neverStartedError) Unwrap() error { return e.cause }

// An interruptedError comes from a handler that was told to stop. The operation is not at fault.
type interruptedError struct{ error }

func (e *interruptedError) Unwrap() error { return e.error }

// afterTimeout adds the time limit to the text of a handler's error, which is often only "context deadline exceeded".
// It wraps only that error, so the verdict stays the handler's.
func afterTimeout(err, timeout error) error {
	if errors.Is(err, timeout) {
		return err
	}
	return fmt.Errorf("%w (%s)", err, timeout.Error())
}
