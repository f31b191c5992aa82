package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/store"
)

// A sendError stands for a Sender's error, and is safe to log however it is wrapped.
type sendError struct {
	cause   error
	relayed bool // a running relay will send the messages
}

// Error leaves the Sender's text out, because it may quote a payload or a key.
func (e sendError) Error() string {
	if safe := slog.LogValuer(nil); errors.As(e.cause, &safe) {
		return slog.AnyValue(safe).Resolve().String()
	}
	for _, known := range []error{context.DeadlineExceeded, context.Canceled, store.ErrSetup} {
		if errors.Is(e.cause, known) {
			return "the Sender failed: " + known.Error()
		}
	}
	inner := e.cause
	for errors.Unwrap(inner) != nil {
		inner = errors.Unwrap(inner)
	}
	return fmt.Sprintf("the Sender failed with a %T", inner)
}

// Is hides ErrNoResult. A sender may get it from a ledger of its own, although these messages are not lost.
func (e sendError) Is(target error) bool {
	if target == sentinel.ErrRelayed {
		return e.relayed
	}
	return target != ErrNoResult && errors.Is(e.cause, target)
}

func (e sendError) As(target any) bool { return errors.As(e.cause, target) }
