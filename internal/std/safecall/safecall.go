// Package safecall prevents panics in application code from crashing the worker.
package safecall

import (
	"errors"
	"fmt"
	"log/slog"
)

// ErrGoexit indicates that a function called runtime.Goexit instead of returning.
var ErrGoexit = errors.New("ended its goroutine")

// RunInGoroutine runs f on its own goroutine and waits for it. A panic or runtime.Goexit in f becomes an error.
func RunInGoroutine(f func()) error {
	done := make(chan error, 1)
	go Finally(f, func(panicErr error) { done <- panicErr })
	return <-done
}

// Finally runs f on the current goroutine and afterward invokes the callback, passing nil if f returned normally or an
// error if it did not. If f calls runtime.Goexit, the callback still runs, but Finally does not return.
func Finally(f func(), onDone func(panicErr error)) {
	panicErr := ErrGoexit
	defer func() {
		if v := recover(); v != nil {
			panicErr = PanicToError(v)
		}
		onDone(panicErr)
	}()
	f()
	panicErr = nil
}

// Recover converts a panic into an error and stores it in *err. It must be deferred. The name argument identifies the
// code that panicked.
func Recover(err *error, name string) {
	if v := recover(); v != nil {
		*err = fmt.Errorf("%s %w", name, PanicToError(v))
	}
}

// RunErrInGoroutine is like [RunInGoroutine] for a function that returns an error.
func RunErrInGoroutine(f func() error) error {
	var err error
	if panicErr := RunInGoroutine(func() { err = ReplacePanickingError(f()) }); panicErr != nil {
		return panicErr
	}
	return err
}

// ReplacePanickingError returns a safe substitute if err panics when unwrapped, as a nil *url.Error does. Otherwise it
// returns err.
func ReplacePanickingError(err error) (out error) {
	defer func() {
		if recover() != nil {
			out = MarkLoggable(fmt.Errorf("an error of type %T cannot be read; it may be a nil pointer", err))
		}
	}()
	_ = errors.Is(err, ErrGoexit) // walks the whole chain
	return err
}

// MarkLoggable marks err as safe to log by wrapping it in a [slog.LogValuer]. The error message must not contain
// payloads or keys. If an error from an outbox sender is not marked, only its type is logged. MarkLoggable returns nil
// if err is nil.
func MarkLoggable(err error) error {
	if err == nil {
		return nil
	}
	return loggableError{err}
}

type loggableError struct{ error }

func (e loggableError) Unwrap() error { return e.error }

func (e loggableError) LogValue() slog.Value { return slog.StringValue(e.Error()) }
