package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An Error says which call of a [Ledger] failed, for which operation, and why. Its text shows only the key's hash.
type Error struct {
	Op  string // the ledger's call, for example "claim"
	Key store.Key
	Err error
}

// Error implements error.
func (e *Error) Error() string {
	return fmt.Sprintf("dedupe: %s %s: %v", e.Op, e.Key, e.Err)
}

// Unwrap gives the cause.
func (e *Error) Unwrap() error { return e.Err }

// IsAny reports whether err matches one of the targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

var errGoexit = &outcome.PanicError{Value: errors.New("handler ended its goroutine")}

type neverStartedError struct{ cause error }

func (e *neverStartedError) Error() string {
	return fmt.Sprintf("the handler was not started, since the claim's answer came too late: %v", e.cause)
}

func (e *neverStartedError) Unwrap() error { return e.cause }

// An interruptedError comes from a handler that was told to stop. The operation is not at fault.
type interruptedError struct{ error }

func (e *interruptedError) Unwrap() error { return e.error }

// afterTimeout adds the time limit to the text of a handler's error, which is often only "context deadline exceeded".
// It wraps only that error, so the verdict stays the handler's.
func afterTimeout(err, timeout error) error {
	if errors.Is(err, timeout) {
		return err
	}
	return fmt.Errorf("%w (%s)", err, timeout.Error())
}

const (
	// maxShown bounds a line of the log, even if an error quotes a whole response.
	maxShown = 2 << 10
	// decoding marks a decoder's error by its text, because a record keeps nothing else of an error.
	decoding = "decoding the message: "
)

// DecodingFailed makes a decoder's error the error of an attempt without effect.
func DecodingFailed(err error) error { return NotCommitted(fmt.Errorf(decoding+"%w", err)) }

// Show returns the error of a handler or a finder as logs and spans may show it.
func (l *Ledger) Show(err error) string { return l.ShowReason(cut(textOf(err), maxShown)) }

// ShowReason is [Ledger.Show] for the text that a record has kept.
func (l *Ledger) ShowReason(text string) string {
	switch {
	case text == "":
		return ""
	case l.cfg.HideErrors:
		return "hidden by HideErrors"
	}
	return WithoutDecoderError(text)
}

// WithoutDecoderError returns a record's reason for a reader who may not see bodies. Decoders often quote the body.
func WithoutDecoderError(reason string) string {
	if strings.Contains(reason, decoding) {
		return "the decoder failed; claimonce inspect shows its error"
	}
	return reason
}

// reason is the text that the record keeps of a handler's error.
func reason(err error) string { return cut(textOf(err), rules.MaxReason) }

func textOf(err error) (text string) {
	if err == nil {
		return ""
	}
	if fault := guard.Call(func() { text = err.Error() }); fault != nil {
		return fmt.Sprintf("an error of type %T whose Error method panics", err)
	}
	return text
}

func cut(s string, size int) string {
	if s = strings.ToValidUTF8(s, "?"); len(s) <= size {
		return s
	}
	for !utf8.RuneStart(s[size]) {
		size--
	}
	return s[:size]
}

// CheckSetup runs the start check of a [Keeper], which may be nil.
func CheckSetup(ctx context.Context, keeper Keeper) error {
	if c, ok := keeper.(interface{ CheckSetup(context.Context) error }); ok {
		return c.CheckSetup(ctx)
	}
	return nil
}

// A SetupFault is a call of the handler that was refused with [store.ErrSetup], in an attempt that then failed.
// The operation notes the error itself, so an ErrSetup that the handler got elsewhere never counts.
// Neither does a step that conflicts with an earlier attempt: that concerns one record, which a person must soon see.
type SetupFault struct {
	Err error
	// Certain says that the settings alone are the cause. Otherwise the handler may have built a step's name or a
	// destination from a bad message.
	Certain bool
	// Age is the time from the operation's first attempt to this one. It is 0 in the first.
	Age time.Duration
}

// setupPatience limits how long a suspected misconfiguration doesn't count as an attempt.
// The cause may be a bad message instead, which must reach a person.
const setupPatience = 24 * time.Hour

// Misconfigured returns an error that matches [store.ErrSetup], for a setting that fails every message.
func Misconfigured(why string) error { return &settingError{why} }

type settingError struct{ why string }

func (e *settingError) Error() string { return store.ErrSetup.Error() + ": " + e.why }

func (e *settingError) Is(target error) bool { return target == store.ErrSetup }

// NoteSetupError remembers err as the attempt's [SetupFault] if it matches [store.ErrSetup]. It returns err.
// Pass it the error of a call that the handler has made, such as outbox.Send.
func (op *Operation) NoteSetupError(err error) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	return op.noteSetupErrorLocked(err)
}

func (op *Operation) noteSetupErrorLocked(err error) error {
	if !errors.Is(err, store.ErrSetup) {
		return err
	}
	_, certain := errors.AsType[*settingError](err)
	if op.setupFault == nil || certain {
		age := op.claim.Lease.ClaimedAt.Sub(op.claim.Retry.FirstAttemptAt)
		op.setupFault = &SetupFault{Err: err, Certain: certain, Age: age}
	}
	return err
}

// blame decides whether a wrong set-up has failed the attempt. If so, it returns that fault.
// It also returns the error that counts as the handler's.
func (op *Operation) blame(herr error, c Conditions) (*SetupFault, error) {
	op.mu.Lock()
	f := op.setupFault
	op.mu.Unlock()
	if f == nil || herr == nil || !c.WatchesSetup {
		return nil, herr
	}
	switch v, _ := classify(herr); {
	case f.Certain && v == verdictPermanent: // The operation can succeed once the settings are right.
		return f, f.Err
	case f.Certain, v != verdictPermanent && f.Age < setupPatience:
		return f, herr
	}
	return nil, herr
}
