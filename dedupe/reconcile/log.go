package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/claimonce/claimonce/dedupe"
)

// log says what a person should know: what failed, what was thrown away, and what is left to people.
func (r *Runner) log(ctx context.Context, e Event) {
	level, text := slog.LevelInfo, ""
	switch e.Kind {
	case KindSettled:
		text = "an unknown outcome was settled"
	case KindReturned:
		text = "an unknown outcome was settled: its handler had returned without an error"
	case KindDispatched:
		text = "messages of a completed operation were sent by the reconciler"
	case KindStillUnknown:
		text = "an outcome is still unknown; it is asked about again"
		if e.Err != nil {
			level = slog.LevelWarn
		}
	case KindDiscarded:
		level, text = slog.LevelWarn, "a record changed while it was asked about; the answer was thrown away"
	case KindNotSent:
		level, text = slog.LevelWarn, "messages of a completed operation could not be sent; tried again"
		if errors.Is(e.Err, dedupe.ErrNoResult) || errors.Is(e.Err, dedupe.ErrSetup) {
			level, text = slog.LevelError, "messages of a completed operation can never be sent as things are; a person must look"
		}
	case KindScanLate:
		level, text = slog.LevelWarn, "all records cannot be looked through within ScanEvery: raise ScanRate or ScanEvery, or let fewer processes look"
	case KindError:
		level, text = slog.LevelWarn, "the store failed the reconciler; tried again"
	case KindHung:
		level, text = slog.LevelError, "a question did not return when its context ended; it is left behind"
	case KindGivenUp:
		level, text = slog.LevelError, "an outcome is still unknown after the last question; a person must settle it"
	case KindListed:
		level, text = slog.LevelError, "an operation was to run again and nobody came; send its message again, or dismiss it"
	}
	attrs := []slog.Attr{slog.String("operation", e.Key.Operation)}
	if e.Key.ID != "" {
		attrs = append(attrs, slog.String("tenant", e.Key.Tenant), slog.String("key_hash", e.Key.Hash()),
			slog.String("state", e.State.String()), slog.Int("asks", e.Questions))
	}
	if e.Took != 0 {
		attrs = append(attrs, slog.Duration("took", e.Took))
	}
	if e.Err != nil {
		attrs = append(attrs, slog.String("err", errText(e)))
	}
	r.cfg.Logger.LogAttrs(ctx, level, text, attrs...)
}

// errText leaves out what an application's errors say, since they may quote a payload.
func errText(e Event) string {
	var own *askError
	switch {
	case errors.As(e.Err, &own):
		return withheld("the question failed", own.err)
	case e.Kind == KindNotSent && !errors.Is(e.Err, dedupe.ErrNoResult):
		return withheld("the sending failed", e.Err)
	}
	return e.Err.Error()
}

// withheld says what kind of error it is, as far as a type and the known ones tell.
func withheld(what string, err error) string {
	for _, known := range []error{context.DeadlineExceeded, context.Canceled, dedupe.ErrSetup} {
		if errors.Is(err, known) {
			return what + ": " + known.Error()
		}
	}
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner
	}
	return fmt.Sprintf("%s with a %T; its text is given to Observe only, since it may quote a payload", what, err)
}
