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
	"github.com/claimonce/claimonce/internal/idempotency/rules"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
	"github.com/claimonce/claimonce/store"
)

// An Error says which call of an [Engine] failed, for which operation, and why. Its text shows only the key's hash.
type Error struct {
	Op  string // the engine's call, for example "claim"
	Key store.Key
	Err error
}

// Error implements error.
func (e *Error) Error() string {
	return fmt.Sprintf("dedupe: %s %s: %v", e.Op, e.Key, e.Err)
}

// Unwrap gives the cause.
func (e *Error) Unwrap() error { return e.Err }

// IsAnyError reports whether err matches one of the targets.
func IsAnyError(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

var errGoexit = &outcome.PanicError{Value: errors.New("handler ended its goroutine")}

type neverStartedError struct{ cause error }

func (e *neverStartedError) Error() string {
	return fmt.Sprintf("the handler was not started, since the claim's response came too late: %v", e.cause)
}

func (e *neverStartedError) Unwrap() error { return e.cause }

// An interruptedError comes from a handler that was told to stop. The operation is not at fault.
type interruptedError struct{ error }

func (e *interruptedError) Unwrap() error { return e.error }

// annotateTimeout adds the time limit to the text of a handler's error,
// which is often only "context deadline exceeded".
// It wraps only that error, so the error class stays the handler's.
func annotateTimeout(err, timeout error) error {
	if errors.Is(err, timeout) {
		return err
	}
	return fmt.Errorf("%w (%s)", err, timeout.Error())
}

const (
	// maxLoggedErrorBytes limits a line of the log, even if an error quotes a whole response.
	maxLoggedErrorBytes = 2 << 10
	// decodeErrorPrefix marks a decoder's error by its text, because a record keeps nothing else of an error.
	decodeErrorPrefix = "decoding the message: "
)

// WrapDecodeError makes a decoder's error the error of an attempt without effect.
func WrapDecodeError(err error) error { return NotCommitted(fmt.Errorf(decodeErrorPrefix+"%w", err)) }

// LoggableError returns the error of a handler or a lookup function as logs and spans may show it.
func (eng *Engine) LoggableError(err error) string {
	return eng.LoggableReason(truncate(errorText(err), maxLoggedErrorBytes))
}

// LoggableReason is [Engine.LoggableError] for the text that a record has kept.
func (eng *Engine) LoggableReason(text string) string {
	switch {
	case text == "":
		return ""
	case eng.cfg.RedactErrors:
		return "hidden by RedactErrors"
	}
	return RedactDecodeError(text)
}

// RedactDecodeError returns a record's reason for a reader who may not see bodies. Decoders often quote the body.
func RedactDecodeError(reason string) string {
	if strings.Contains(reason, decodeErrorPrefix) {
		return "the decoder failed; claimonce inspect shows its error"
	}
	return reason
}

// reasonFromError is the text that the record keeps of a handler's error.
func reasonFromError(err error) string { return truncate(errorText(err), rules.MaxReasonBytes) }

func errorText(err error) (text string) {
	if err == nil {
		return ""
	}
	if panicErr := safecall.RunInGoroutine(func() { text = err.Error() }); panicErr != nil {
		return fmt.Sprintf("an error of type %T whose Error method panics", err)
	}
	return text
}

func truncate(s string, size int) string {
	if s = strings.ToValidUTF8(s, "?"); len(s) <= size {
		return s
	}
	for !utf8.RuneStart(s[size]) {
		size--
	}
	return s[:size]
}

// CheckResultStorage runs the start check of a [ResultStorage], which may be nil.
func CheckResultStorage(ctx context.Context, storage ResultStorage) error {
	if c, ok := storage.(interface{ CheckAtStartup(context.Context) error }); ok {
		return c.CheckAtStartup(ctx)
	}
	return nil
}

// A MisconfiguredCall is a handler's call into claimonce, such as outbox.Send, that was rejected with
// [store.ErrMisconfigured], in an attempt that then failed. If a consumer releases such an attempt, it does not count
// toward MaxAttempts, so that a bad deploy does not dead-letter every message. Unless Certain is set, that holds only
// for misconfigGracePeriod. Only errors passed to [Operation.RememberMisconfig] earn that exemption, not an
// ErrMisconfigured that the handler got elsewhere. Nor does a step that conflicts with an earlier attempt's steps: that
// concerns one record, which should use up its attempts and reach an operator.
type MisconfiguredCall struct {
	Err error
	// Certain says that the settings alone are the cause. Otherwise the handler may have built a step's name or a
	// destination from a bad message.
	Certain bool
	// Age is the time from the operation's first attempt to this one. It is 0 in the first.
	Age time.Duration
}

// misconfigGracePeriod limits how long a suspected misconfiguration doesn't count as an attempt.
// The cause may be a bad message instead, which must reach an operator.
const misconfigGracePeriod = 24 * time.Hour

// Misconfigured returns an error that matches [store.ErrMisconfigured], for a setting that fails every message.
func Misconfigured(why string) error { return &configError{why} }

type configError struct{ reason string }

func (e *configError) Error() string { return store.ErrMisconfigured.Error() + ": " + e.reason }

func (e *configError) Is(target error) bool { return target == store.ErrMisconfigured }

// RememberMisconfig remembers err as the attempt's [MisconfiguredCall] if it matches [store.ErrMisconfigured].
// It returns err.
// Pass it the error of a call that the handler has made, such as outbox.Send.
func (op *Operation) RememberMisconfig(err error) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	return op.trackMisconfigLocked(err)
}

func (op *Operation) trackMisconfigLocked(err error) error {
	if !errors.Is(err, store.ErrMisconfigured) {
		return err
	}
	_, certain := errors.AsType[*configError](err)
	if op.misconfig == nil || certain {
		age := op.claimedRecord.Lease.ClaimedAt.Sub(op.claimedRecord.Retry.FirstAttemptAt)
		op.misconfig = &MisconfiguredCall{Err: err, Certain: certain, Age: age}
	}
	return err
}

// detectMisconfig decides whether a misconfiguration has failed the attempt. If so, it returns the details.
// It also returns the error that counts as the handler's.
func (op *Operation) detectMisconfig(herr error, c FinishOptions) (*MisconfiguredCall, error) {
	op.mu.Lock()
	f := op.misconfig
	op.mu.Unlock()
	// Only a caller that acts on misconfigurations, such as a consumer, sets DetectMisconfig.
	if f == nil || herr == nil || !c.DetectMisconfig {
		return nil, herr
	}
	switch v, _ := classifyError(herr); {
	case f.Certain && v == classPermanent: // The operation can succeed once the settings are right.
		return f, f.Err
	// A mere suspicion does not overrule an error that the handler has marked as Permanent.
	case f.Certain, v != classPermanent && f.Age < misconfigGracePeriod:
		return f, herr
	}
	return nil, herr
}
