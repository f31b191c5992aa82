package dedupe

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// Sentinels. Match them with [errors.Is].
var (
	// ErrMissingKey: the message or request has no key where one is required. A retry cannot help.
	ErrMissingKey = errors.New("idempotency_key_missing")
	// ErrMalformedKey: the key or its scope cannot be accepted. A retry cannot help.
	ErrMalformedKey = errors.New("idempotency_key_malformed")
	// ErrKeyReuse: the key was used for another request. A retry cannot help; use a new key.
	ErrKeyReuse = errors.New("idempotency_key_reuse")
	// ErrInProgress: another attempt runs now. Retry later: see [InProgressError].
	ErrInProgress = errors.New("request_in_progress")
	// ErrOutcomePending: nobody knows yet whether the effect happened. Retry later, with the same key.
	ErrOutcomePending = errors.New("outcome_pending")
	// ErrFailed: the operation failed for good: see [FailedError]. A retry cannot help.
	ErrFailed = errors.New("operation_failed")
	// ErrExhausted: the attempt bound is reached and the record is on the operators' list. A later attempt
	// with the same key runs again.
	ErrExhausted = errors.New("attempts_exhausted")
	// ErrNoResult: the operation took effect, but its stored result does not fit the type asked for, or its outgoing
	// messages are lost. A retry cannot help, and must not be made with a new key.
	ErrNoResult = errors.New("completed_without_result")
	// ErrOlderThanWindow: the message or request is older than what records still remember, so running it
	// could repeat an effect. A retry cannot help.
	ErrOlderThanWindow = errors.New("older_than_window")
	// ErrRefused: the record's state does not allow what was asked.
	ErrRefused = errors.New("refused by the record's state")

	// ErrLeaseLost is the cause of a handler's cancelled context, and Begin's error, when the operation was taken
	// from this worker: by another worker, a reconciler or an operator.
	ErrLeaseLost = errors.New("lease lost")
	// ErrLeaseExpired is like ErrLeaseLost, but says that the store was unreachable or slow until the lease ran out.
	// The handler's outcome still counts unless another worker has claimed the operation.
	ErrLeaseExpired = errors.New("lease expired: the store did not confirm it in time")
	// ErrDraining is the cause of a handler's cancelled context when its worker stops.
	ErrDraining = sentinel.ErrDraining

	// ErrSetup: only a person can mend it, for example a missing queue or table, or missing credentials.
	ErrSetup = sentinel.ErrSetup
	// ErrConflict is returned by [Store.Swap] when what is stored is not what was expected.
	ErrConflict = errors.New("record is not as expected")
	// ErrTooLarge is returned by [Store.Swap] for a record that this store can never hold. No repeat helps.
	ErrTooLarge = errors.New("record too large for the store")
	// ErrRejected is returned by [Transactor.SwapWith] when a write beside the record was refused, for example since its
	// own condition is not met. Nothing of the transaction is written, and as things are now the same again would be refused too; one of its
	// repeats that is still on its way can land only while the record stays as it was expected.
	ErrRejected = errors.New("a write beside the record was refused")
	// ErrNewerSchema is returned for a record written by a newer release, or whose fingerprint has a scheme
	// that this worker does not know. It is left alone; a worker of the newer release handles the message.
	ErrNewerSchema = errors.New("record was written by a newer version")
	// ErrDamaged is returned for a record that is stored but makes no sense, for example since another program wrote into it. The store
	// works, and other records are not concerned.
	ErrDamaged = errors.New("what is stored is no record")
)

// An Error is what leaves a [Ledger]: which call failed, for which operation, and why. It names the key by its hash.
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

// InProgressError says that another attempt runs now. It matches [ErrInProgress].
type InProgressError struct {
	RetryAfter time.Duration // what is left of its lease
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

// verdict is what a handler's error says about its effect, from the least to the most cautious.
type verdict uint8

const (
	verdictPlain verdict = iota // proves nothing
	verdictNewKey
	verdictNotCommitted
	verdictPermanent
	verdictUnknown
)

type verdictError struct {
	err     error
	verdict verdict
}

func (e *verdictError) Error() string { return e.err.Error() }
func (e *verdictError) Unwrap() error { return e.err }

type retryError struct {
	err   error
	delay time.Duration
}

func (e *retryError) Error() string { return e.err.Error() }
func (e *retryError) Unwrap() error { return e.err }

// NotCommitted says that the handler's last step had no effect and never will: the operation is released and may run
// again. Do not use it for time-outs, resets or cancelled contexts: they prove nothing. nil stays nil.
func NotCommitted(err error) error { return withVerdict(err, verdictNotCommitted) }

// RetryWithNewKey is [NotCommitted] for a refusal that the provider stores under the idempotency key, and would repeat
// to every retry. It says that no step of the operation has had an effect. The next attempt gets new downstream keys.
//
// The keys stay the same if an earlier attempt may have had an effect, or if another step is still open. nil stays nil.
func RetryWithNewKey(err error) error { return withVerdict(err, verdictNewKey) }

// Permanent says that this attempt had no effect and that no retry can help, for example since the provider declined it.
// The operation fails for good, and duplicates are answered with the failure. But where an earlier attempt may have had, or may
// still get, an effect, nobody can say so: in mode Rerun it is then dead-lettered and listed, in the other modes its outcome
// is unknown until a reconciler that voids, or a person, settles it. nil stays nil.
func Permanent(err error) error { return withVerdict(err, verdictPermanent) }

// Unknown says that nobody can know whether the effect happened: the operation becomes unknown and is reconciled,
// never run again blindly. nil stays nil.
func Unknown(err error) error { return withVerdict(err, verdictUnknown) }

func withVerdict(err error, v verdict) error {
	if err == nil {
		return nil
	}
	return &verdictError{err: err, verdict: v}
}

// RetryAfter only asks for a delay before the next attempt and proves nothing: it counts as the error that it wraps.
// nil stays nil.
func RetryAfter(err error, delay time.Duration) error {
	if err == nil {
		return nil
	}
	return &retryError{err: err, delay: max(delay, 0)}
}

// AsksForRetry reports whether err is marked with [RetryAfter] or [NotCommitted], not with [Permanent] or [Unknown].
func AsksForRetry(err error) bool {
	v, _ := classify(err)
	_, delayed := errors.AsType[*retryError](err)
	return v == verdictNotCommitted || v == verdictPlain && delayed
}

// classify finds the verdicts and the delay anywhere in the tree of wrapped and joined errors. Where several verdicts
// stand, the most cautious one counts: one branch that does not know outweighs another that does.
//
// It does not look inside an [*Error]: that came out of another operation, run inside the handler, and speaks of that one only.
func classify(err error) (v verdict, delay time.Duration) {
	switch e := err.(type) { //nolint:errorlint // walks the tree itself, node by node
	case *Error:
		return verdictPlain, 0
	case *verdictError:
		v = e.verdict
	case *retryError:
		delay = e.delay
	}
	switch e := err.(type) { //nolint:errorlint // as above
	case interface{ Unwrap() error }:
		cv, cd := classify(e.Unwrap())
		return max(v, cv), max(delay, cd)
	case interface{ Unwrap() []error }:
		cv, cd := classifyAll(e.Unwrap())
		return max(v, cv), max(delay, cd)
	}
	return v, delay
}

// classifyAll is for joined errors. Beside one that leaves it open what happened, such as the time-out of a first try, "not committed" and
// "permanent" speak of another try, and prove nothing of the whole.
func classifyAll(errs []error) (v verdict, delay time.Duration) {
	open := false
	for _, err := range errs {
		cv, cd := classify(err)
		v, delay = max(v, cv), max(delay, cd)
		open = open || cv == verdictPlain && leavesOpen(err)
	}
	if open && v != verdictUnknown {
		v = verdictPlain
	}
	return v, delay
}

// leavesOpen: a request may have arrived. Of errors that say nothing, as most do, that is not assumed.
func leavesOpen(err error) bool {
	switch e := err.(type) { //nolint:errorlint // as in classify
	case *Error:
		return false
	case *net.OpError:
		return e.Op != "dial" // before it, nothing was sent
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return leavesOpen(inner)
		}
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), leavesOpen)
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}
