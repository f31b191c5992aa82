package engine

import (
	"fmt"
	"net"
	"reflect"
	"slices"

	"github.com/claimonce/claimonce/internal/httpretryguard"
)

// A retry helper may return the errors of all its attempts. A wrapper on one of them says nothing about the others, so
// doubt in any attempt must win.

// wrappedErrors returns the errors that err wraps directly. It prefers WrappedErrors, because the Unwrap method of
// retry-go returns only the last attempt's error: https://pkg.go.dev/github.com/avast/retry-go/v4#Error.Unwrap
func wrappedErrors(err error) []error {
	var parts []error
	switch e := err.(type) { //nolint:errorlint // as in classifyErrorTree
	case interface{ WrappedErrors() []error }:
		parts = slices.Clone(e.WrappedErrors())
	case interface{ Unwrap() []error }:
		parts = slices.Clone(e.Unwrap())
	case interface{ Unwrap() error }:
		parts = []error{e.Unwrap()}
	}
	return slices.DeleteFunc(parts, func(part error) bool { return part == nil })
}

// listsFailures reports whether the errors that err wraps are separate failures. That is not so for fmt.Errorf with
// several %w verbs, which usually adds a sentinel to one failure.
func listsFailures(err error) bool { return reflect.TypeOf(err).String() != "*fmt.wrapErrors" }

// isWithoutEffectAnyway reports whether an unclassified error cannot stand for a request that took effect, because it
// comes from a failed dial or from a nested operation, which tracks its own outcome.
func isWithoutEffectAnyway(err error) bool {
	switch e := err.(type) { //nolint:errorlint // as in classifyErrorTree
	case *Error:
		return true
	case *net.OpError:
		return e.Op == "dial"
	}
	parts := wrappedErrors(err)
	return len(parts) > 0 && !slices.ContainsFunc(parts, func(part error) bool { return !isWithoutEffectAnyway(part) })
}

// hidesInterruptedAttempt reports whether err lists both an interrupted request and another kind of failure. A wrapper
// around such a list is not trusted, because a handler chooses it with errors.Is, which matches any one attempt.
func hidesInterruptedAttempt(err error) bool {
	switch err.(type) { //nolint:errorlint // as in classifyErrorTree
	case *Error, *decodeError, *httpretryguard.NeverSentError:
		return false
	}
	parts, interrupted := wrappedErrors(err), 0
	for _, part := range parts {
		if class, _ := classifyErrorTree(part); class == classPlain && mayHaveReachedProvider(part) {
			interrupted++
		}
	}
	return interrupted > 0 && interrupted < len(parts) && listsFailures(err) ||
		slices.ContainsFunc(parts, hidesInterruptedAttempt)
}

// explainIgnoredWrapper adds the reason and the fix to err if a plain error that was joined to it, such as a sentinel
// or the error of a deferred Rollback, has canceled a wrapper. Otherwise a decline would be retried silently.
func explainIgnoredWrapper(err error) error {
	if !isPlainError(err) || mayHaveReachedProvider(err) || !joinsWrapperWithPlainError(err) {
		return err
	}
	const advice = "a joined plain error cancels Permanent and other wrappers, because it may hide a payment; " +
		`if it cannot, add it with fmt.Errorf("%w: %w"), not errors.Join`
	return fmt.Errorf("%s: %w", advice, err)
}

func joinsWrapperWithPlainError(err error) bool {
	switch err.(type) { //nolint:errorlint // as in classifyErrorTree
	case *Error, *inDoubtError:
		return false
	}
	parts := wrappedErrors(err)
	isWrapped := func(part error) bool { return !isPlainError(part) }
	if len(parts) > 1 && listsFailures(err) && isPlainError(err) && slices.ContainsFunc(parts, isWrapped) {
		return true
	}
	return slices.ContainsFunc(parts, joinsWrapperWithPlainError)
}
