package safecall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
)

// A panicError describes a recovered panic. Its message omits the stack, because error messages end up in records and
// dead letters. Only [LogPanic] reads the stack.
type panicError struct {
	text  string
	stack []uintptr
}

func (e *panicError) Error() string { return "panicked with " + e.text }

// LogValue marks the error as safe to log; see [MarkLoggable].
func (e *panicError) LogValue() slog.Value { return slog.StringValue(e.Error()) }

// PanicToError converts a recovered value to an error. Call it from the deferred function that recovered v, while the
// frames that panicked are still on the stack. If v is itself such an error, it keeps its original location.
func PanicToError(v any) error {
	if err, ok := v.(*panicError); ok {
		return err
	}
	return &panicError{text: PanicText(v), stack: callers()}
}

// PanicText describes a recovered value for logging. For a runtime error, such as a nil dereference, it returns the
// error message. For any other value it returns only the type, because the value may contain payload data.
func PanicText(v any) string {
	if err, ok := v.(runtime.Error); ok {
		return err.Error()
	}
	return fmt.Sprintf("a %T", v)
}

// LogPanic logs where a callback panicked, or that it called runtime.Goexit. It does nothing if err reports neither. It
// never logs the errors that wrap the panic, because they may quote a message body.
//
// LogPanic ignores a panic in the logger, which may be what made the callback panic in the first place.
func LogPanic(ctx context.Context, log *slog.Logger, err error, msg string, args ...any) {
	if err == nil {
		return
	}
	_ = RunInGoroutine(func() {
		if p, ok := errors.AsType[*panicError](err); ok {
			log.ErrorContext(ctx, msg, append(args, "err", p, "stack", formatStack(p.stack))...)
		} else if errors.Is(err, ErrGoexit) {
			log.ErrorContext(ctx, msg, append(args, "err", ErrGoexit)...)
		}
	})
}

// Stack returns the location of the panic that the calling function has just recovered. It lists only functions, files
// and lines, whereas debug.Stack also prints arguments, which may be amounts or account numbers.
func Stack() string { return formatStack(callers()) }

func callers() []uintptr {
	const maxFrames = 100 // as in the runtime's own tracebacks
	stack := make([]uintptr, maxFrames)
	return stack[:runtime.Callers(0, stack)]
}

func formatStack(stack []uintptr) string {
	var text strings.Builder
	frames := runtime.CallersFrames(stack)
	recovering := true // The frames above the panic belong to the code that recovered it.
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		fmt.Fprintf(&text, "%s\n\t%s:%d\n", frame.Function, frame.File, frame.Line)
		if recovering && frame.Function == "runtime.gopanic" {
			recovering = false
			text.Reset()
		}
	}
	return text.String()
}
