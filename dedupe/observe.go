package dedupe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/guard"
)

// An Observation describes one decision, for metrics, logs and the audit trail.
type Observation struct {
	Key         Key
	Fingerprint string // empty unless it was made with a secret: see [fingerprint.Keyed]
	Event       string
	From, To    State
	Outcome     Outcome
	Note        Note
	Attempt     int
	Status      int           // the status of a completed operation's result
	Trace       string        // the record's trace; for a duplicate, that of the original run
	Duration    time.Duration // the time since the claim, for an owner's events
	StoreTime   time.Duration // the time spent waiting for the store, retries included
	Operator    string        // who decided, if a person did
	Reason      string        // the reason for a resolve or an override
	Resend      string        // who sends the message again after an override
	Err         error         // the store failed, but the write may have landed; Outcome is 0 and To is From
}

// LogValue implements [slog.LogValuer]. It keeps the key's ID out of logs.
func (o Observation) LogValue() slog.Value {
	attrs := []slog.Attr{
		slog.Any("key", o.Key), slog.String("event", o.Event),
		slog.String("from", o.From.String()), slog.String("to", o.To.String()),
		slog.String("outcome", o.Outcome.String()), slog.Int("attempt", o.Attempt),
		slog.Duration("duration", o.Duration),
	}
	if o.Note != 0 {
		attrs = append(attrs, slog.Int("note", int(o.Note)))
	}
	for _, a := range []slog.Attr{
		slog.String("operator", o.Operator), slog.String("reason", o.Reason), slog.String("resend", o.Resend),
	} {
		if a.Value.String() != "" {
			attrs = append(attrs, a)
		}
	}
	if o.Status != 0 {
		attrs = append(attrs, slog.Int("status", o.Status))
	}
	if o.Err != nil {
		attrs = append(attrs, slog.Any("err", o.Err))
	}
	return slog.GroupValue(attrs...)
}

// Observers combines several callbacks into one for [Config].Observe.
func Observers(all ...func(context.Context, Observation)) func(context.Context, Observation) {
	return func(ctx context.Context, o Observation) {
		var faults []error
		for _, f := range all {
			if f != nil {
				faults = append(faults, guard.Call(func() { f(ctx, o) }))
			}
		}
		if err := errors.Join(faults...); err != nil {
			panic(err) // The ledger logs this. All callbacks have run by now.
		}
	}
}

// observe reports and logs a decision. claimedAt is zero unless the event is an owner's.
func (l *Ledger) observe(ctx context.Context, ev Event, w *applied, err error, claimedAt time.Time) {
	if l.cfg.Observe == nil && w.Note == 0 && w.Next.State != StateUnknown {
		return // There is nothing to report or to log.
	}
	if err != nil {
		// The write may not have landed, so the decision must not be counted.
		w = &applied{decision: decision{Next: w.Before}, Before: w.Before, Waited: w.Waited}
	}
	o := Observation{
		Key: w.Before.Key, Event: ev.Name(), From: w.Before.State, To: w.Next.State,
		Outcome: w.Outcome, Note: w.Note, Attempt: w.Next.Attempt, Trace: w.Next.Trace,
		StoreTime: w.Waited, Err: err,
	}
	if !claimedAt.IsZero() {
		o.Duration = time.Since(claimedAt)
	}
	if fingerprint.Keyed(w.Next.Fingerprint) {
		o.Fingerprint = w.Next.Fingerprint
	}
	if e, ok := ev.(Resolve); ok {
		o.Operator, o.Reason = e.Operator, e.Reason
	}
	if e, ok := ev.(Override); ok {
		o.Operator, o.Reason, o.Resend = e.Operator, e.Reason, e.Resend
	}
	if w.Next.Result != nil {
		o.Status = w.Next.Result.Status
	}
	l.notify(ctx, o)
	warn := func(text string, attrs ...any) {
		scope := []any{"tenant", o.Key.Tenant, "operation", o.Key.Operation, "key_hash", o.Key.Hash()}
		l.cfg.Logger.WarnContext(ctx, text, append(scope, attrs...)...)
	}
	if w.Note&(NoteAbandoned|NoteContradicted|NoteEffectByLostOwner) != 0 {
		warn(incident(w.Note), "event", o.Event, "from", o.From.String(), "to", o.To.String(),
			"outcome", o.Outcome.String(), "attempt", o.Attempt)
	}
	if w.Write && o.To == StateUnknown && o.From != StateUnknown {
		warn("outcome unknown: the operation may have taken effect; a reconciler or a person must resolve it",
			"event", o.Event, "attempt", o.Attempt)
	}
	if w.Note&NoteNothingBegun != 0 {
		warn("completed without Begin: in mode rerun_unless_begun an effect without a mark may be repeated")
	}
}

// notify guards the Observe callback. A panic or runtime.Goexit in it must not stop a renewal or lose an outcome.
func (l *Ledger) notify(ctx context.Context, o Observation) {
	if l.cfg.Observe == nil {
		return
	}
	shared := o // Only this copy moves to the heap, so a ledger without Observe allocates nothing.
	if err := guard.Call(func() { l.cfg.Observe(ctx, shared) }); err != nil {
		l.cfg.Logger.ErrorContext(ctx, "the Observe callback failed", "operation", o.Key.Operation, "event", o.Event,
			"err", fmt.Errorf("it %w", err))
	}
}

func incident(n Note) string {
	switch {
	case n&NoteEffectByLostOwner != 0:
		return "effect by lost owner: a worker reports an effect of an operation that is no longer its own"
	case n&NoteContradicted != 0:
		return "resolution contradicted: the owner's late outcome differs from how the record was resolved"
	}
	return "lease passed without an outcome: the previous worker died or stalled"
}
