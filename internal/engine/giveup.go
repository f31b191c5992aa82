package engine

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/wiretap"
)

// noticeTimeout bounds a notice, because its message and its worker wait for it.
const noticeTimeout = 30 * time.Second

// A giveUpError asks the rules to end the operation. It has no verdict, so its cause says what became of the effect.
type giveUpError struct {
	error

	notify func(context.Context) error // may be nil
}

func (e *giveUpError) Unwrap() error { return e.error }

// GiveUp is dedupe.GiveUp.
func GiveUp(err error, notify func(context.Context) error) error {
	if err == nil {
		return nil
	}
	return &giveUpError{err, notify}
}

// giveUpOf returns the outermost mark of [GiveUp] in err, or nil.
// It skips an [*Error], which speaks of another operation that the handler ran.
func giveUpOf(err error) *giveUpError {
	switch e := err.(type) { //nolint:errorlint // as in classify
	case nil, *Error:
		return nil
	case *giveUpError:
		return e
	case interface{ Unwrap() []error }:
		for _, joined := range e.Unwrap() {
			if found := giveUpOf(joined); found != nil {
				return found
			}
		}
	}
	return giveUpOf(errors.Unwrap(err))
}

// withGiveUpOf gives err the mark of [GiveUp], if the error that it replaces has one.
func withGiveUpOf(replaced, err error) error {
	if mark := giveUpOf(replaced); mark != nil {
		return GiveUp(err, mark.notify)
	}
	return err
}

// IsLastAttempt reports whether no retry follows if the running handler returns err. c is what the worker knows so far.
// ctx is the handler's. It mirrors the cases in which [Operation.outcomeEvent] leaves an attempt uncounted.
func (op *Operation) IsLastAttempt(ctx context.Context, err error, c Conditions) bool {
	if err = guard.Readable(err); err == nil {
		return false
	}
	if setup, _ := op.blame(err, c); setup != nil {
		return false
	}
	if v, _ := classify(err); v == verdictPermanent {
		return true
	}
	if c.Revoked || errors.Is(context.Cause(ctx), ErrDraining) { // After a time limit, the cause is that limit.
		return false
	}
	op.writing.mustLock()
	defer op.writing.unlock()
	return op.ledger.Rules().IsLastAttempt(rules.WithEnds(op.rec, op.ends), partOfOutage(err, c), op.ledger.Now())
}

// notifyIfGivenUp runs the handler's notice, but only once the record says that this attempt gave the operation up.
// A notice before that write could reach the customer although a crash lets the operation run again.
func (op *Operation) notifyIfGivenUp(ctx context.Context, r *Report) {
	mark := giveUpOf(r.HandlerErr)
	switch {
	case mark == nil:
	case r.Outcome != rules.OutcomeApplied || !rules.GivenUp(&r.Record):
		op.log().WarnContext(ctx, "the operation was not given up, and no notice was sent: "+
			"an attempt may have had an effect, or its outcome is still open", "state", r.State.String())
	case mark.notify != nil:
		if r.NoticeErr = op.notify(ctx, mark.notify); r.NoticeErr != nil {
			op.log().ErrorContext(ctx, "the operation was given up, but its notice failed; tell the customer by hand",
				"err", op.ledger.Show(r.NoticeErr))
		}
	}
}

// notify outlives ctx as the outcome does, because no later delivery repeats a notice.
func (op *Operation) notify(ctx context.Context, notice func(context.Context) error) error {
	ctx, stop := retry.Outlive(ctx, op.ledger.cfg.OutcomeTimeout)
	defer stop()
	ctx, cancel := context.WithTimeout(wiretap.Unwatched(ctx), noticeTimeout)
	defer cancel()
	if calls := op.conditions.Calls; calls != nil {
		calls.StartCall(ctx)
		defer calls.EndCall()
	}
	return guard.Err(func() error { return notice(ctx) })
}
