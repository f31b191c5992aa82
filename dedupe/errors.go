package dedupe

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// Errors for callers. Match them with [errors.Is].
var (
	// ErrMissingKey: the message or request has no key where one is required. A retry cannot help.
	ErrMissingKey = errors.New("idempotency_key_missing")
	// ErrMalformedKey: the key or its scope cannot be accepted. A retry cannot help.
	ErrMalformedKey = errors.New("idempotency_key_malformed")
	// ErrKeyReuse: the key was used for another request. A retry cannot help; use a new key.
	ErrKeyReuse = errors.New("idempotency_key_reuse")
	// ErrOtherRole: the record belongs to the other [Role]. A retry cannot help.
	ErrOtherRole = errors.New("operation_name_shared: an HTTP route (or SendTx) and a worker use one operation name; " +
		"rename the route's operation")
	// ErrInProgress: another attempt is running. Retry later: see [InProgressError].
	ErrInProgress = errors.New("request_in_progress")
	// ErrOutcomePending: nobody knows yet whether the effect happened. Retry later, with the same key.
	ErrOutcomePending = errors.New("outcome_pending")
	// ErrFailed: the operation failed for good: see [FailedError]. A retry cannot help.
	ErrFailed = errors.New("operation_failed")
	// ErrExhausted: the operation has used up its attempts and needs attention. A later call runs it again.
	ErrExhausted = errors.New("attempts_exhausted")
	// ErrNoResult: the operation took effect, but its stored result does not fit the type asked for, or its outgoing
	// messages are lost. A retry cannot help, and must not be made with a new key.
	ErrNoResult = errors.New("completed_without_result")
	// ErrOlderThanWindow: the record of a first run may have expired, so a run could repeat the effect.
	// A retry cannot help.
	ErrOlderThanWindow = errors.New("older_than_window")
	// ErrRefused: the record's state does not allow the call.
	ErrRefused = errors.New("refused by the record's state")
)

// Causes of a handler's cancelled context. [Operation.Begin] returns the first two as well.
var (
	// ErrLeaseLost: another worker, a reconciler or an operator has taken the operation.
	ErrLeaseLost = errors.New("lease lost")
	// ErrLeaseExpired: the store was unreachable or slow until the lease ran out.
	// The handler's outcome still counts unless another worker has claimed the operation.
	ErrLeaseExpired = errors.New("lease expired: the store did not confirm it in time")
	// ErrDraining: the worker is stopping.
	ErrDraining = sentinel.ErrDraining
)

// Errors of stores.
var (
	// ErrSetup: a person must fix something, such as a missing table, queue or permission.
	ErrSetup = sentinel.ErrSetup
	// ErrConflict: [Store.Swap] did not find the expected record.
	ErrConflict = errors.New("record is not as expected")
	// ErrTooLarge: the store can never hold this record. A retry cannot help.
	ErrTooLarge = errors.New("record too large for the store")
	// ErrRejected: one of the application's writes in a [Transaction] was refused, so this try wrote nothing.
	// An earlier, delayed try can still be committed until the record changes.
	ErrRejected = errors.New("a write in the transaction was refused")
	// ErrAborted: a [Transaction] was rolled back through no fault of its writes, as after a deadlock or a restart.
	// It wraps [ErrRejected], but [Operation.OnRejected] does not see it.
	ErrAborted = fmt.Errorf("%w for now", ErrRejected)
	// ErrNewerSchema: the record has a newer schema or an unknown fingerprint scheme. It is left to a newer worker.
	ErrNewerSchema = errors.New("record was written by a newer version")
	// ErrDamaged: this one record is invalid, for example because another program changed it. The store works.
	ErrDamaged = errors.New("the stored record is damaged")
)

// An Error says which call of a [Ledger] failed, for which operation, and why. Its text shows only the key's hash.
type Error struct {
	Op  string // the ledger's call, for example "claim"
	Key Key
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
	Reason string
}

// Error implements error.
func (e *FailedError) Error() string { return fmt.Sprintf("%v: %s", ErrFailed, e.Reason) }

// Is matches [ErrFailed].
func (e *FailedError) Is(target error) bool { return target == ErrFailed }

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
