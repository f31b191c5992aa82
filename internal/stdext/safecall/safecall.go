// Package safecall keeps a panic in the application's code from ending the worker.
package safecall

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
)

// ErrGoexit stands for code that ended its goroutine instead of returning.
var ErrGoexit = errors.New("ended its goroutine")

// RunInGoroutine runs f on its own goroutine and waits for it. A panic or runtime.Goexit in f becomes an error.
func RunInGoroutine(f func()) error {
	done := make(chan error, 1)
	go Finally(f, func(panicErr error) { done <- panicErr })
	return <-done
}

// Finally runs f on this goroutine, and then calls then with nil or the panic as an error.
// After runtime.Goexit it does not return.
func Finally(f func(), then func(panicErr error)) {
	panicErr := ErrGoexit
	defer func() {
		if v := recover(); v != nil {
			panicErr = PanicToError(v)
		}
		then(panicErr)
	}()
	f()
	panicErr = nil
}

// Recover must be deferred. It turns a panic into the function's error. who names the code that is at fault.
func Recover(err *error, who string) {
	if v := recover(); v != nil {
		*err = fmt.Errorf("%s %w", who, PanicToError(v))
	}
}

// PanicToError converts a recovered value to an error.
func PanicToError(v any) error { return MarkLoggable(errors.New("panicked with " + PanicText(v))) }

// PanicText describes a recovered value for a log. It quotes runtime errors, such as a nil dereference.
// For other values it gives only the type, because they may hold parts of a payload.
func PanicText(v any) string {
	if err, ok := v.(runtime.Error); ok {
		return err.Error()
	}
	return fmt.Sprintf("a %T", v)
}

// RunErrInGoroutine is like [RunInGoroutine] for a function that returns an error.
func RunErrInGoroutine(f func() error) error {
	var err error
	if panicErr := RunInGoroutine(func() { err = ReplacePanickingError(f()) }); panicErr != nil {
		return panicErr
	}
	return err
}

// ReplacePanickingError replaces an error that panics when it is unwrapped, as a nil *url.Error does.
func ReplacePanickingError(err error) (out error) {
	defer func() {
		if recover() != nil {
			out = MarkLoggable(fmt.Errorf("an error of type %T that cannot be read, as a nil pointer cannot", err))
		}
	}()
	_ = errors.Is(err, ErrGoexit) // walks the whole chain
	return err
}

// MarkLoggable marks an error whose text quotes no payload and no key, by making it a [slog.LogValuer]. Logs show only
// the type of an outbox sender's error, unless it has this mark. nil stays nil.
func MarkLoggable(err error) error {
	if err == nil {
		return nil
	}
	return loggableError{err}
}

type loggableError struct{ error }

func (e loggableError) Unwrap() error { return e.error }

func (e loggableError) LogValue() slog.Value { return slog.StringValue(e.Error()) }
