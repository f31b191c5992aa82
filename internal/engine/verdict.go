package engine

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/away"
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

// NotCommitted is dedupe.NotCommitted.
func NotCommitted(err error) error { return withVerdict(err, verdictNotCommitted) }

// Unavailable is dedupe.Unavailable.
func Unavailable(err error) error {
	switch {
	case err == nil:
		return nil
	case mayHaveArrived(&unavailableError{error: err}):
		return &unavailableError{error: err, call: err}
	}
	return &unavailableError{error: NotCommitted(err), call: err}
}

type unavailableError struct {
	error

	call error // as the handler gave it
}

func (e *unavailableError) Unwrap() error { return e.error }

// A doubtError comes from a step that may have taken effect. Of the marks inside it, only [Unknown] still counts.
type doubtError struct{ error }

func (e *doubtError) Unwrap() error { return e.error }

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

// RetryWithNewKey is dedupe.RetryWithNewKey.
func RetryWithNewKey(err error) error { return withVerdict(err, verdictNewKey) }

// Permanent is dedupe.Permanent.
func Permanent(err error) error { return withVerdict(err, verdictPermanent) }

// Unknown is dedupe.Unknown.
func Unknown(err error) error { return withVerdict(err, verdictUnknown) }

func withVerdict(err error, v verdict) error {
	if err == nil {
		return nil
	}
	return &verdictError{err: err, verdict: v}
}

// RetryAfter is dedupe.RetryAfter. Every delay that a handler or a provider asks for passes here, so this is its limit.
func RetryAfter(err error, delay time.Duration) error {
	if err == nil {
		return nil
	}
	if delay < time.Millisecond { // A number without a unit would use up all attempts at once.
		delay = 0
	}
	return &retryError{err: err, delay: min(delay, away.Longest)}
}

// IsPermanent reports whether err counts as [Permanent]. It does not if it also holds a doubt.
func IsPermanent(err error) bool {
	v, _ := classify(err)
	return v == verdictPermanent
}

// AsksForRetry reports whether err is marked with [RetryAfter], [NotCommitted], [RetryWithNewKey] or [Unavailable],
// and not with [Permanent] or [Unknown].
func AsksForRetry(err error) bool {
	v, _ := classify(err)
	_, delayed := errors.AsType[*retryError](err)
	return v == verdictNotCommitted || v == verdictNewKey || v == verdictPlain && delayed || isUnavailable(err)
}

// RetryOf returns the delay that err asks for, and whether it is marked with [Unavailable].
func RetryOf(err error) (delay time.Duration, unavailable bool) {
	_, delay = classify(err)
	return delay, isUnavailable(err)
}

// classify returns the verdict of err, and the delay that it asks for.
// No mark can make a proof of a gRPC status that a broken connection can cause.
func classify(err error) (v verdict, delay time.Duration) {
	v, delay = classifyMarks(err)
	if v != verdictPlain && v != verdictUnknown && hasOpenStatus(err) {
		return verdictPlain, delay
	}
	return v, delay
}

// classifyMarks searches all wrapped and joined errors. The most cautious verdict and the longest delay win.
// It skips an [*Error], which speaks of another operation that the handler ran.
func classifyMarks(err error) (v verdict, delay time.Duration) {
	switch e := err.(type) { //nolint:errorlint // walks the tree itself, node by node
	case *Error:
		return verdictPlain, 0
	case *doubtError:
		if v, delay = classifyMarks(e.error); v != verdictUnknown {
			v = verdictPlain
		}
		return v, delay
	case *verdictError:
		v = e.verdict
	case *retryError:
		delay = e.delay
	}
	switch e := err.(type) { //nolint:errorlint // as above
	case interface{ Unwrap() error }:
		cv, cd := classifyMarks(e.Unwrap())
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
		cv, cd := classifyMarks(err)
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
			IsAny(e, io.EOF, io.ErrUnexpectedEOF, outcome.ErrDraining, outcome.ErrLeaseLost, outcome.ErrLeaseExpired)
	case *net.OpError:
		return e.Op != "dial"
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return mayHaveArrived(inner)
		}
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), mayHaveArrived)
	}
	return IsAny(err, context.DeadlineExceeded, context.Canceled)
}

// doubtIfCutShort keeps err from proving anything if it reports a call that the end of ctx has cut short.
//
// net/http reports such a call by the context's cause. That can be any error, so no list of errors can know it.
func doubtIfCutShort(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil {
		return err
	}
	if v, _ := classify(err); v != verdictPlain && v != verdictUnknown && reportsCause(err, context.Cause(ctx)) {
		return &doubtError{err}
	}
	return err
}

// reportsCause reports whether err holds cause, and the handler has not vouched for that part of err.
// A verdict such as [NotCommitted] vouches for the error that it wraps. [Unavailable] does not, because handlers put it
// around any error of a call.
func reportsCause(err, cause error) bool {
	switch e := err.(type) { //nolint:errorlint // as in classify
	case *Error, *verdictError:
		return false
	case *unavailableError:
		return reportsCause(e.call, cause)
	}
	if v, _ := classifyMarks(err); v == verdictPlain {
		return errors.Is(err, cause)
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return reportsCause(err, cause) })
	}
	return reportsCause(errors.Unwrap(err), cause)
}
