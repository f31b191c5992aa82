package dedupe

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Apply applies one event to a record that the caller has read, and returns the record as it is afterwards. It costs
// one write. Packages reconcile and operator are built on it; applications use those.
//
//   - A [Resolve] or an [Override] holds only for the record that was seen. If the record has changed, the error wraps
//     [ErrConflict]. The event's Result is stored as it is given.
//   - A [Take] or a [Dispatched] is decided again if the record has changed.
//   - All other events belong to an owner: see [Ledger.Claim].
//
// If the rules refuse the event, the error wraps [ErrRefused] and says why.
func (l *Ledger) Apply(ctx context.Context, seen Record, ev Event) (Record, error) {
	w, err := l.apply(ctx, seen, ev)
	if r, ok := ev.(Resolve); ok && r.Result != nil && errors.Is(err, ErrTooLarge) {
		// The operation took effect. The record must say so even if the result does not fit.
		r.Result = new(l.dropBody(ctx, seen.Key, *r.Result, err))
		w, err = l.apply(ctx, seen, r)
	}
	if err == nil {
		err = w.exported().Refusal()
	}
	if err != nil {
		return seen, &Error{Op: ev.Name(), Key: seen.Key, Err: err}
	}
	return *w.Next, nil
}

func (l *Ledger) apply(ctx context.Context, seen Record, ev Event) (applied, error) {
	var tried casAttempts
	switch e := ev.(type) {
	case Resolve:
		e.Reason = cutReason(e.Reason)
		ev, tried.once = e, true
	case Override:
		e.Reason = cutReason(e.Reason)
		ev, tried.once = e, true
	case Take, Dispatched:
	case Claim, Renew, Begin, Complete, Fail, Release, Suspect:
		return applied{}, errors.New("only an owner writes this event; use Ledger.Claim")
	}
	w, err := l.advance(ctx, &seen, sameEvent(ev), retrying(ctx, claimTries), &tried)
	l.observe(ctx, ev, w, err, time.Time{})
	return *w, err
}

// Refusal returns an error that wraps [ErrRefused] and says why the event was refused, or nil if it was not.
func (d Decision) Refusal() error {
	why := d.Why
	if why == "" {
		return nil
	}
	if !d.Until.IsZero() {
		why += " until " + d.Until.UTC().Format(time.RFC3339) + "; come back then"
	}
	return fmt.Errorf("%w %s: %s", ErrRefused, d.Next.State, why)
}
