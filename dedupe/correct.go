package dedupe

import (
	"context"
	"fmt"
)

// correct replaces a stored result. The record stays completed throughout, so no duplicate can run.
func (m *machine) correct(e Override) Decision {
	switch {
	case m.rec.State != StateCompleted:
		return m.refuse("only a completed operation has a result to correct")
	case e.Result == nil || len(e.Result.Outgoing) > 0:
		return m.refuse("a correction needs a Result without outgoing messages")
	case m.rec.Undispatched():
		return m.refuse("its messages are not sent yet; wait for that, or dismiss them")
	case m.rec.Result != nil && m.rec.Result.Replay != ReplayStored:
		return m.refuse("its handler forbids storing the result")
	}
	next := withoutResult(m.rec.Clone())
	if m.rec.Outgoing > 0 {
		// The sent messages go with the old result. A late repeat of the owner's completion must not bring them back.
		next.Owner = e.NewOwner
	}
	return m.write(m.toCompleted(next, e.Result), OutcomeApplied)
}

// keepCorrection prepares the new result for the store. It fails if the body would be lost or lose its seal.
func (l *Ledger) keepCorrection(ctx context.Context, rec Record, o Override) (*Result, error) {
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
