package dedupe

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"
)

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
// again. Do not use it for timeouts, resets or cancelled contexts: they prove nothing. It returns nil if err is nil.
//
// An error speaks only of the last request. If your HTTP client or SDK repeats requests by itself, an earlier one may
// have paid. Then return the plain error, and neither NotCommitted, [Unavailable], [RetryWithNewKey] nor [Permanent].
func NotCommitted(err error) error { return withVerdict(err, verdictNotCommitted) }

// Unavailable is [NotCommitted] for a provider that is down. The attempt is not counted, and a consumer waits until
// the provider is back. It returns nil if err is nil.
//
// A refused connection alone does not prove that nothing happened. [net/http.Transport] repeats a request with an
// Idempotency-Key header if a reused connection breaks, and reports only the last error. "Call the provider once" in
// docs/using.md has a client that never does.
//
// A call that timed out may have had its effect. So if err wraps a timeout or a broken connection, or is joined with
// one, the [Mode] treats it as a plain error. If the mode allows a retry, the attempt is still not counted. Only the
// standard library's errors are recognised: join any other, such as a status 504, with [context.DeadlineExceeded].
func Unavailable(err error) error {
	switch {
	case err == nil:
		return nil
	case mayHaveArrived(&unavailableError{err}):
		return &unavailableError{err}
	}
	return &unavailableError{NotCommitted(err)}
}

type unavailableError struct{ error }

func (e *unavailableError) Unwrap() error { return e.error }

// isUnavailable reports whether err is marked with [Unavailable], and not with [Permanent] or [Unknown].
func isUnavailable(err error) bool {
	if v, _ := classify(err); v > verdictNotCommitted {
		return false
	}
	switch e := err.(type) { //nolint:errorlint // as in classify
	case *Error:
		return false
	case *unavailableError:
		return true
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), isUnavailable)
	}
	return err != nil && isUnavailable(errors.Unwrap(err))
}

// RetryWithNewKey is [NotCommitted] for a refusal that the provider stores under the idempotency key, and would repeat
// to every retry. It says that no step of the operation has had an effect. The next attempt gets new downstream keys.
//
// The keys stay the same if an earlier attempt may have had an effect, or if another step is still open. It returns nil
// if err is nil.
func RetryWithNewKey(err error) error { return withVerdict(err, verdictNewKey) }

// Permanent says that this attempt had no effect and that no retry can help, for example after a declined card.
// The operation fails for good, and duplicates get the same failure. It returns nil if err is nil.
//
// If an earlier attempt may have had an effect, the operation cannot count as failed. It is dead-lettered, and put on
// the attention list for a person.
func Permanent(err error) error { return withVerdict(err, verdictPermanent) }

// Unknown says that nobody can know whether the effect happened: the operation becomes unknown and is reconciled,
// never run again blindly. It returns nil if err is nil.
func Unknown(err error) error { return withVerdict(err, verdictUnknown) }

func withVerdict(err error, v verdict) error {
	if err == nil {
		return nil
	}
	return &verdictError{err: err, verdict: v}
}

// RetryAfter asks for a delay before the next attempt. It says nothing about the effect: the wrapped error decides
// that. It returns nil if err is nil.
func RetryAfter(err error, delay time.Duration) error {
	if err == nil {
		return nil
	}
	return &retryError{err: err, delay: max(delay, 0)}
}

// AsksForRetry reports whether err is marked with [RetryAfter], [NotCommitted], [RetryWithNewKey] or [Unavailable],
// and not with [Permanent] or [Unknown].
func AsksForRetry(err error) bool {
	v, _ := classify(err)
	_, delayed := errors.AsType[*retryError](err)
	return v == verdictNotCommitted || v == verdictNewKey || v == verdictPlain && delayed || isUnavailable(err)
}

// classify searches all wrapped and joined errors. The most cautious verdict and the longest delay win.
// It skips an [*Error], which speaks of another operation that the handler ran.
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

// classifyAll classifies joined errors. If one of them may have reached the provider (a timeout, say), it ignores
// NotCommitted and Permanent in the others: they describe another try.
func classifyAll(errs []error) (v verdict, delay time.Duration) {
	open := false
	for _, err := range errs {
		cv, cd := classify(err)
		v, delay = max(v, cv), max(delay, cd)
		open = open || cv == verdictPlain && mayHaveArrived(err)
	}
	if open && v != verdictUnknown {
		v = verdictPlain
	}
	return v, delay
}

// mayHaveArrived reports whether err is a timeout, a cancellation, or a network error after connecting.
func mayHaveArrived(err error) bool {
	switch e := err.(type) { //nolint:errorlint // as in classify
	case *Error:
		return false
	case *unavailableError:
		// This is the error of a call. net/http reports a cut answer as EOF, and a cancellation by its cause.
		return mayHaveArrived(e.error) ||
			isAny(e, io.EOF, io.ErrUnexpectedEOF, ErrDraining, ErrLeaseLost, ErrLeaseExpired)
	case *net.OpError:
		return e.Op != "dial"
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return mayHaveArrived(inner)
		}
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), mayHaveArrived)
	}
	return isAny(err, context.DeadlineExceeded, context.Canceled)
}
