package dedupe

import (
	"context"
	"fmt"
	"slices"
)

// An Outbox collects the outgoing messages of a reconciler's answer.
type Outbox struct{ outbox }

// Add checks a message and seals it.
func (b *Outbox) Add(ctx context.Context, l *Ledger, rec Record, o Outgoing) error {
	return b.add(ctx, l, rec, o)
}

// KeepAnswer is [Ledger.keep] of a result that may be unknown. Its Outgoing are sealed as those of a handler are, after those of out.
func (l *Ledger) KeepAnswer(ctx context.Context, rec Record, by string, res *Result, out Outbox) (*Result, error) {
	if res == nil && len(out.messages) == 0 {
		return nil, nil //nolint:nilnil // no result is no error
	}
	if res == nil {
		res = &Result{Omitted: OmittedNotKnown}
	}
	given := *res
	out.messages = slices.Clip(out.messages)
	for _, o := range given.Outgoing {
		if err := out.add(ctx, l, rec, o); err != nil {
			return nil, err
		}
	}
	given.Outgoing = out.messages
	kept := l.keepInTime(ctx, rec, by, given, l.keepTime(ctx))
	return &kept, nil
}

// KeepCorrection prepares the new result for the store. It fails if the body would be lost or lose its seal.
func (l *Ledger) KeepCorrection(ctx context.Context, rec Record, o Override) (*Result, error) {
	if l.cfg.Codec == nil && rec.Result != nil && sealed(rec.Result.Encoding) {
		return nil, fmt.Errorf("%w %s: its result is sealed; correct it from a program that has the Codec",
			ErrRefused, rec.State)
	}
	kept := l.keepInTime(ctx, rec, o.NewOwner, *o.Result, l.keepTime(ctx))
	if kept.Omitted != o.Result.Omitted {
		return nil, fmt.Errorf("the new result cannot be stored (%s); check MaxResult, Blobs and Codec", kept.Omitted)
	}
	return &kept, nil
}
