package engine

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/sentinel"
)

// This file decides what a handler's error proves about its side effect, such as a payment. Handlers say so by wrapping
// the error, for example with NotCommitted. A wrong "no side effect" could pay twice, so the most cautious wrapper
// wins, and signs of an interrupted request can overrule a wrapper.

// errorEffectClass is what a handler's error says about its side effect. Among several wrappers, the highest class
// wins, because it permits the least. classPlain is lowest only because it is the absence of a wrapper: it does not say
// "no side effect", so resetting an error to classPlain is how this file withdraws a wrapper that cannot be trusted.
type errorEffectClass uint8

const (
	classPlain        errorEffectClass = iota // proves nothing
	classNewKey                               // no side effect, but the provider repeats this error for the same key
	classNotCommitted                         // no side effect; retry with the same key
	classPermanent                            // no side effect; don't retry
	classUnknown                              // the handler itself says that there may be a side effect
)

type classifiedError struct {
	err   error
	class errorEffectClass
}

func (e *classifiedError) Error() string { return e.err.Error() }
func (e *classifiedError) Unwrap() error { return e.err }

type retryAfterError struct {
	err   error
	delay time.Duration
}

func (e *retryAfterError) Error() string { return e.err.Error() }
func (e *retryAfterError) Unwrap() error { return e.err }

// NotCommitted implements dedupe.NotCommitted: the call had no side effect, so a retry is safe.
func NotCommitted(err error) error { return withErrorClass(err, classNotCommitted) }

// Unavailable implements dedupe.Unavailable: the provider is down. That implies [NotCommitted], unless the request may
// have reached the provider.
func Unavailable(err error) error {
	switch {
	case err == nil:
		return nil
	case mayHaveReachedProvider(&unavailableError{error: err}):
		return &unavailableError{error: err, original: err}
	}
	return &unavailableError{error: NotCommitted(err), original: err}
}

type unavailableError struct {
	error

	original error // as the handler gave it
}

func (e *unavailableError) Unwrap() error { return e.error }

// An inDoubtError comes from a call to the provider that may have taken effect.
// Of the wrappers inside it, only [Unknown] still counts.
type inDoubtError struct{ error }

func (e *inDoubtError) Unwrap() error { return e.error }

// isUnavailable reports whether err is marked with [Unavailable], and not with [Permanent] or [Unknown].
func isUnavailable(err error) bool {
	if v, _ := classifyError(err); v > classNotCommitted {
		return false
	}
	switch e := err.(type) { //nolint:errorlint // as in classifyErrorTree
	case *Error:
		return false
	case *unavailableError:
		return true
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), isUnavailable)
	}
	return err != nil && isUnavailable(errors.Unwrap(err))
}

// RetryWithNewKey implements dedupe.RetryWithNewKey: the call had no side effect, and its retry needs a new key.
func RetryWithNewKey(err error) error { return withErrorClass(err, classNewKey) }

// Permanent implements dedupe.Permanent: the request was declined, and no retry can help.
func Permanent(err error) error { return withErrorClass(err, classPermanent) }

// Unknown implements dedupe.Unknown: the call may have taken effect.
func Unknown(err error) error { return withErrorClass(err, classUnknown) }

func withErrorClass(err error, v errorEffectClass) error {
	if err == nil {
		return nil
	}
	return &classifiedError{err: err, class: v}
}

// RetryAfter is dedupe.RetryAfter. Every delay that a handler or a provider asks for passes here, so this is its limit.
func RetryAfter(err error, delay time.Duration) error {
	if err == nil {
		return nil
	}
	if delay < time.Millisecond { // A number without a unit would use up all attempts at once.
		delay = 0
	}
	return &retryAfterError{err: err, delay: min(delay, retrypolicy.MaxDelay)}
}

// IsPermanent reports whether err counts as [Permanent]. It does not if it also holds an error whose call may have
// taken effect.
func IsPermanent(err error) bool {
	v, _ := classifyError(err)
	return v == classPermanent
}

// IsMarkedRetryable reports whether err is marked with [RetryAfter], [NotCommitted], [RetryWithNewKey] or
// [Unavailable], and not with [Permanent] or [Unknown].
func IsMarkedRetryable(err error) bool {
	v, _ := classifyError(err)
	_, delayed := errors.AsType[*retryAfterError](err)
	return v == classNotCommitted || v == classNewKey || v == classPlain && delayed || isUnavailable(err)
}

// RetryDelayOf returns the delay that err asks for, and whether it is marked with [Unavailable].
func RetryDelayOf(err error) (delay time.Duration, unavailable bool) {
	_, delay = classifyError(err)
	return delay, isUnavailable(err)
}

// classifyError returns the class of err, and the delay that it asks for.
// A gRPC status that a broken connection can cause proves nothing, however it is wrapped.
func classifyError(err error) (v errorEffectClass, delay time.Duration) {
	v, delay = classifyErrorTree(err)
	if v != classPlain && v != classUnknown && hasAmbiguousRPCStatus(err) {
		return classPlain, delay
	}
	return v, delay
}

// classifyErrorTree searches all wrapped and joined errors. The most cautious class and the longest delay win.
// It skips an [*Error], which comes from a nested operation, as when a handler calls dedupe.Do. That the inner
// operation had no side effect proves nothing about the handler's own calls.
func classifyErrorTree(err error) (v errorEffectClass, delay time.Duration) {
	switch e := err.(type) { //nolint:errorlint // walks the tree itself, node by node
	case *Error:
		return classPlain, 0
	case *inDoubtError:
		if v, delay = classifyErrorTree(e.error); v != classUnknown {
			v = classPlain
		}
		return v, delay
	case *classifiedError:
		v = e.class
	case *retryAfterError:
		delay = e.delay
	}
	switch e := err.(type) { //nolint:errorlint // as above
	case interface{ Unwrap() error }:
		cv, cd := classifyErrorTree(e.Unwrap())
		return max(v, cv), max(delay, cd)
	case interface{ Unwrap() []error }:
		cv, cd := classifyJoined(e.Unwrap())
		return max(v, cv), max(delay, cd)
	}
	return v, delay
}

// classifyJoined classifies joined errors. If one of them may have reached the provider (a timeout, say), it ignores
// NotCommitted and Permanent in the others: they describe another try.
func classifyJoined(errs []error) (v errorEffectClass, delay time.Duration) {
	mayHaveArrived := false
	for _, err := range errs {
		cv, cd := classifyErrorTree(err)
		v, delay = max(v, cv), max(delay, cd)
		mayHaveArrived = mayHaveArrived || cv == classPlain && mayHaveReachedProvider(err)
	}
	if mayHaveArrived && v != classUnknown {
		v = classPlain
	}
	return v, delay
}

// mayHaveReachedProvider reports whether err is a timeout, a cancellation, or a network error after connecting.
func mayHaveReachedProvider(err error) bool {
	switch e := err.(type) { //nolint:errorlint // as in classifyErrorTree
	case *Error:
		return false
	case *unavailableError:
		// This is the error of a call. net/http reports a cut response as EOF, and a cancellation by its cause.
		return mayHaveReachedProvider(e.error) ||
			IsAnyError(e, io.EOF, io.ErrUnexpectedEOF, sentinel.ErrDraining, sentinel.ErrLeaseLost,
				sentinel.ErrLeaseExpired)
	case *net.OpError:
		return e.Op != "dial"
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return mayHaveReachedProvider(inner)
		}
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), mayHaveReachedProvider)
	}
	return IsAnyError(err, context.DeadlineExceeded, context.Canceled)
}

// inDoubtIfCanceled withdraws the "no side effect" of an error if the end of ctx has cut its call short. The provider
// may have received that request, even if the handler has wrapped the error in Unavailable.
//
// net/http reports such a call by the context's cause. That can be any error, so no list of errors can know it.
func inDoubtIfCanceled(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil {
		return err
	}
	if v, _ := classifyError(err); v != classPlain && v != classUnknown && wrapsCancelCause(err, context.Cause(ctx)) {
		return &inDoubtError{err}
	}
	return err
}

// wrapsCancelCause reports whether err holds cause, and the handler has not classified that part of err itself. A
// wrapper such as [NotCommitted] is trusted for the error that it wraps. [Unavailable] is not, because handlers put it
// around any error of a call.
func wrapsCancelCause(err, cause error) bool {
	switch e := err.(type) { //nolint:errorlint // as in classifyErrorTree
	case *Error, *classifiedError:
		return false
	case *unavailableError:
		return wrapsCancelCause(e.original, cause)
	}
	if v, _ := classifyErrorTree(err); v == classPlain {
		return errors.Is(err, cause)
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return wrapsCancelCause(err, cause) })
	}
	return wrapsCancelCause(errors.Unwrap(err), cause)
}
