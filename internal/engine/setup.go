package engine

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/store"
)

// CheckSetup runs the start check of a sender, a [Keeper] or a blob store, if it has one.
func CheckSetup(ctx context.Context, part any) error {
	if c, ok := part.(interface{ CheckSetup(context.Context) error }); ok {
		return c.CheckSetup(ctx)
	}
	return nil
}

// A SetupFault is a call of the handler that was refused with [store.ErrSetup], in an attempt that then failed.
// The operation notes the refusal itself, so an ErrSetup that the handler got elsewhere never counts.
// Neither does a step that conflicts with an earlier attempt: that concerns one record, which a person must soon see.
type SetupFault struct {
	Err error
	// Certain says that the settings alone are the cause. Otherwise the handler may have built a step's name or a
	// destination from a bad message.
	Certain bool
	// Age is the time from the operation's first attempt to this one. It is 0 in the first.
	Age time.Duration
}

// setupPatience is how long a fault that is not certain costs no attempt. A bad message must not wait for ever.
const setupPatience = 24 * time.Hour

// Misconfigured returns an error that matches [store.ErrSetup], for a call that no message can get past.
func Misconfigured(why string) error { return &settingError{why} }

type settingError struct{ why string }

func (e *settingError) Error() string        { return store.ErrSetup.Error() + ": " + e.why }
func (e *settingError) Is(target error) bool { return target == store.ErrSetup }

// Refuse returns err, the answer to a call of the handler. It notes an error that matches [store.ErrSetup].
func (op *Operation) Refuse(err error) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	return op.refuseLocked(err)
}

func (op *Operation) refuseLocked(err error) error {
	if !errors.Is(err, store.ErrSetup) {
		return err
	}
	if _, certain := errors.AsType[*settingError](err); op.refusal == nil || certain {
		op.refusal = &SetupFault{Err: err, Certain: certain, Age: op.claim.ClaimedAt.Sub(op.claim.FirstAttemptAt)}
	}
	return err
}

// blame returns the fault that the set-up may have in a failed attempt, and the error that counts as the handler's.
func (op *Operation) blame(herr error, c Conditions) (*SetupFault, error) {
	op.mu.Lock()
	f := op.refusal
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
