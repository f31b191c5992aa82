package outcome

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
)

// An InProgressError says that another attempt is running. It matches dedupe.ErrInProgress.
type InProgressError struct {
	RetryAfter time.Duration // the time left on that attempt's lease
}

// Error implements error.
func (e *InProgressError) Error() string {
	return fmt.Sprintf("%v: another attempt is running, and its lease has %v left",
		sentinel.ErrInProgress, e.RetryAfter)
}

// Is matches dedupe.ErrInProgress.
func (e *InProgressError) Is(target error) bool { return target == sentinel.ErrInProgress }

// A FailedError is the stored failure of an operation that had no side effect. It matches dedupe.ErrFailed.
type FailedError struct {
	Reason string // the text of the handler's error
}

// Error implements error.
func (e *FailedError) Error() string { return fmt.Sprintf("%v: %s", sentinel.ErrFailed, e.Reason) }

// Is matches dedupe.ErrFailed.
func (e *FailedError) Is(target error) bool { return target == sentinel.ErrFailed }

// A PanicError stands for a handler's panic. The panic may have come before or after the payment, so the recovery
// decides about a retry, as for any unmarked error.
type PanicError struct {
	Value any    // the argument of panic
	Stack []byte // the goroutine's stack trace
}

// Error implements error.
func (e *PanicError) Error() string { return "handler panicked with " + safecall.PanicText(e.Value) }
