package outcome

import (
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/safecall"
)

// Use these errors by their names in package dedupe, which documents them. Each text begins with a code.
var (
	ErrKeyReuse            = errors.New("idempotency_key_reuse")
	ErrOperationNameShared = errors.New("operation_name_shared: a worker, an HTTP route and SendTx each need their " +
		"own operation name; rename the route's operation, or for SendTx follow docs/producer.md#operation_name_shared")
	ErrInProgress         = errors.New("request_in_progress")
	ErrOutcomeUnknown     = errors.New("outcome_unknown")
	ErrFailed             = errors.New("operation_failed")
	ErrTerminated         = errors.New("operation_terminated")
	ErrExhausted          = errors.New("attempts_exhausted")
	ErrNoResult           = errors.New("completed_without_result")
	ErrOlderThanWindow    = errors.New("older_than_window")
	ErrMalformedCreatedAt = errors.New("created_at_malformed")
)

// Use these errors by their names in package dedupe too.
var (
	ErrNotAllowed   = errors.New("not allowed by the record's state")
	ErrDeclined     = errors.New("the step was declined")
	ErrSkipped      = errors.New("the step is skipped")
	ErrLeaseLost    = errors.New("lease lost")
	ErrLeaseExpired = errors.New("lease expired: the store did not confirm it in time")
	ErrDraining     = errors.New("worker is draining")
)

// An InProgressError says that another attempt is running. It matches [ErrInProgress].
type InProgressError struct {
	RetryAfter time.Duration // the time left on that attempt's lease
}

// Error implements error.
func (e *InProgressError) Error() string {
	return fmt.Sprintf("%v: another attempt is running, and its lease has %v left",
		ErrInProgress, e.RetryAfter)
}

// Is matches [ErrInProgress].
func (e *InProgressError) Is(target error) bool { return target == ErrInProgress }

// A FailedError is the stored failure of an operation that had no effect. It matches [ErrFailed].
type FailedError struct {
	Reason string // the text of the handler's error
}

// Error implements error.
func (e *FailedError) Error() string { return fmt.Sprintf("%v: %s", ErrFailed, e.Reason) }

// Is matches [ErrFailed].
func (e *FailedError) Is(target error) bool { return target == ErrFailed }

// A PanicError stands for a handler's panic. The panic may have come before or after the payment, so the recovery
// decides about a retry, as for any unmarked error.
type PanicError struct {
	Value any    // the argument of panic
	Stack []byte // the goroutine's stack trace
}

// Error implements error.
func (e *PanicError) Error() string { return "handler panicked with " + safecall.PanicText(e.Value) }
