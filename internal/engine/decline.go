package engine

import (
	"cmp"
	"errors"
	"reflect"
	"sync/atomic"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// This file keeps a handler from matching the error with which its own step declined. A retry has only the stored text,
// so a branch on that error would run in some attempts and not in others. Worse, it would run after a decline that is
// not trusted, and release money that may have been paid.

// A stepDeclinedError replaces a step's [Permanent] error. It matches only ErrDeclined, and only if it is final.
type stepDeclinedError struct {
	text     string
	isFinal  bool
	original error // nil if an earlier attempt stored the decline
	op       *Operation
	reported atomic.Bool
}

// declineReasonOf returns the text that stands for a step's [Permanent] error on every attempt.
func declineReasonOf(err error) string { return cmp.Or(reasonFromError(err), "declined") }

// finalDecline returns the error for a step whose decline stands. Like [Operation.doubtedDecline], it preserves any
// [GiveUp] wrapper, because a consumer.Call can give up only from inside its step.
func (op *Operation) finalDecline(text string, original error) error {
	return inheritGiveUp(original, Permanent(&stepDeclinedError{text: text, isFinal: true, original: original, op: op}))
}

// doubtedDecline returns the error for a step that was declined although another of its requests may have paid.
func (op *Operation) doubtedDecline(original error) error {
	declined := &stepDeclinedError{text: declineReasonOf(original), original: original, op: op}
	return inheritGiveUp(original, Permanent(declined))
}

// isGuessedDecline reports whether err is a step's decline that was inferred from an HTTP status alone.
func isGuessedDecline(err error) bool {
	declined, ok := errors.AsType[*stepDeclinedError](err)
	if ok {
		_, ok = errors.AsType[*sentinel.GuessedDeclineError](declined.original)
	}
	return ok
}

func (e *stepDeclinedError) Error() string { return e.text }

func (e *stepDeclinedError) Is(target error) bool {
	if target == sentinel.ErrDeclined {
		return e.isFinal
	}
	if e.isInHandler() && errors.Is(e.original, target) {
		e.reportLostMatch()
	}
	return false
}

func (e *stepDeclinedError) As(target any) bool {
	if e.isInHandler() && errors.As(e.original, reflect.New(reflect.TypeOf(target).Elem()).Interface()) {
		e.reportLostMatch()
	}
	return false
}

// isInHandler tells the handler's checks from those that the engine and its callers make afterward.
func (e *stepDeclinedError) isInHandler() bool { return !e.op.handlerReturned.Load() }

// reportLostMatch reports a handler that looks for its own error, because that branch would silently never run.
func (e *stepDeclinedError) reportLostMatch() {
	if !e.reported.Swap(true) {
		e.op.logger().Error("errors.Is and errors.As never match a declined step's own error, because a retry has " +
			"only its text; match dedupe.ErrDeclined, and read the code from err.Error()")
	}
}

// NoteHandlerReturned records that the application's code has returned. Call it before inspecting that code's error
// inside a [Handler].
func (op *Operation) NoteHandlerReturned() { op.handlerReturned.Store(true) }
