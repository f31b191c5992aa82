package outcome

import (
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/safecall"
)

// Errors for callers. Each text begins with a code that never changes.
var (
	// ErrKeyReuse means that the key was used for another request.
	ErrKeyReuse = errors.New("idempotency_key_reuse")
	// ErrOperationNameShared means that an operation name is shared between a worker, an HTTP route or a producer's
	// SendTx. With equal keys they would share a record, and one would take the other's work for its own.
	ErrOperationNameShared = errors.New("operation_name_shared: a worker, " +
		"an HTTP route and SendTx each need their own " +
		"operation name; rename the route's operation, or for SendTx follow docs/producer.md#operation_name_shared")
	// ErrInProgress means that another attempt is running: see [InProgressError].
	ErrInProgress = errors.New("request_in_progress")
	// ErrOutcomePending means that nobody knows yet whether the effect happened.
	ErrOutcomePending = errors.New("outcome_pending")
	// ErrFailed means that the operation has failed or is terminated: see [FailedError].
	ErrFailed = errors.New("operation_failed")
	// ErrExhausted means that the operation has used up its attempts.
	ErrExhausted = errors.New("attempts_exhausted")
	// ErrNoResult means that the operation completed, but its result or its outbox messages cannot be read.
	ErrNoResult = errors.New("completed_without_result")
	// ErrOlderThanWindow means that the request is so old that the record of an earlier run may have expired. It is
	// rejected, because it could be a duplicate.
	ErrOlderThanWindow = errors.New("older_than_window")
	// ErrMalformedCreatedAt means that the operation's creation time is more than a day ahead.
	ErrMalformedCreatedAt = errors.New("created_at_malformed")
)

// ErrNotAllowed means that the record's state does not allow a call.
var ErrNotAllowed = errors.New("not allowed by the record's state")

// Errors of a step: one call to a provider, which a handler wraps in dedupe.Step.
var (
	// ErrDeclined means that the provider rejected the step permanently.
	ErrDeclined = errors.New("the step was declined")
	// ErrSkipped means that an earlier attempt fell back from the step to another, such as a second provider. The step
	// is not run, because both could take effect. The handler must fall back again.
	ErrSkipped = errors.New("the step is skipped")
)

// Causes of a handler's canceled context.
var (
	// ErrLeaseLost means that another worker, a reconciler or an operator has taken the operation.
	ErrLeaseLost = errors.New("lease lost")
	// ErrLeaseExpired means that the store was unreachable or slow until the lease ran out.
	ErrLeaseExpired = errors.New("lease expired: the store did not confirm it in time")
	// ErrDraining means that the worker is stopping.
	ErrDraining = errors.New("worker is draining")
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

// A FailedError is the stored failure of an operation. It matches [ErrFailed].
type FailedError struct {
	// Reason says why the operation failed or was terminated.
	Reason string
	// MayHaveEffect says that you must never repeat the operation with a new key. The operation is terminated:
	// a part may have happened, or an operator may have done it by hand. False means that nothing has happened.
	MayHaveEffect bool
}

// Error implements error.
func (e *FailedError) Error() string {
	if e.MayHaveEffect {
		return fmt.Sprintf("%v, but it may have had an effect, so never repeat it with a new key: %s",
			ErrFailed,
			e.Reason)
	}
	return fmt.Sprintf("%v: %s", ErrFailed, e.Reason)
}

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
