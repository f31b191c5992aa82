package outcome

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/std/safecall"
)

// An InProgressError reports that another attempt is running. It matches dedupe.ErrInProgress.
type InProgressError struct {
	RetryAfter time.Duration // the time left on that attempt's lease
}

// Error implements error.
func (e *InProgressError) Error() string {
	return fmt.Sprintf("%v: another attempt is running, and its lease expires in %v",
		sentinel.ErrInProgress, e.RetryAfter)
}

// Is reports whether target is dedupe.ErrInProgress.
func (e *InProgressError) Is(target error) bool { return target == sentinel.ErrInProgress }

// A FailedError is the stored failure of an operation that had no side effect. It matches dedupe.ErrFailed.
type FailedError struct {
	Reason string // the text of the handler's error
}

// Error implements error.
func (e *FailedError) Error() string { return fmt.Sprintf("%v: %s", sentinel.ErrFailed, e.Reason) }

// Is reports whether target is dedupe.ErrFailed.
func (e *FailedError) Is(target error) bool { return target == sentinel.ErrFailed }

// A PanicError reports that a handler panicked. The panic may have occurred before or after the side effect, so the
// recovery decides whether to retry, as it does for any plain error.
type PanicError struct {
	Value any    // the value passed to panic
	Stack []byte // the goroutine's stack trace
}

// Error implements error.
func (e *PanicError) Error() string { return "handler panicked with " + safecall.PanicText(e.Value) }
