package oncall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// VerbRedrive sends a dead letter back. It is no decision about a record, so only a [Batch] carries it out.
const VerbRedrive operator.Verb = "redrive"

// A Batch holds the dead letters of one [Desk.Look]. Use it from one goroutine at a time.
type Batch struct {
	Letters []Letter  // the oldest first; redrive them in this order
	Others  int       // how many letters were received but not selected
	Untyped int       // how many received letters the broker moved without a type, so that no record was read
	Queue   string    // the destination's name, or a list; see [Letter].To
	FIFO    bool      // more letters may wait behind these in their groups
	Until   time.Time // when the broker shows the letters to others again; zero means at Close

	desk  Desk
	route *operator.Route
}

// Include adds letters to a redrive that would otherwise stay.
type Include struct {
	Failed  bool // [FateFailed]: allow a retry first. This needs a reason and can pay again.
	Refused bool // [FateRefused]: the worker has been fixed
}

// Goes reports whether a redrive sends the letter back.
func (l Letter) Goes(in Include) bool {
	return l.Fate == FateRuns || l.Fate == FateAnswered ||
		l.Fate == FateFailed && in.Failed || l.Fate == FateRefused && in.Refused
}

// Redrive stores an audit entry, reads the record again, and sends one of the batch's letters back. No error loses the
// message. It never just deletes a letter, even of a completed operation: only the worker knows its true key.
//
// The error wraps [dedupe.ErrRefused] if the letter must stay, and [queue.ErrNotHeld] if the batch no longer holds it.
// It wraps [store.ErrConflict] if the record has changed since the look, and now allows a second effect.
// After an [operator.UnauditedError] the letter has been sent.
func (b *Batch) Redrive(ctx context.Context, l Letter, by operator.Actor, in Include) error {
	switch {
	case !l.Goes(in):
		return fmt.Errorf("%w %s: %s", dedupe.ErrRefused, l.Record.State, l.Why)
	case l.Fate == FateFailed && strings.TrimSpace(by.Reason) == "":
		return fmt.Errorf("%w: give a reason", operator.ErrIncomplete)
	}
	if err := b.desk.Announce(ctx, by, string(VerbRedrive), l.Record); err != nil {
		return err
	}
	rec, err := b.reload(ctx, l)
	if err == nil && l.Fate == FateFailed && rec.State == store.StateFailed {
		// The retry is allowed before the send, or the message would meet the stored failure again.
		allow := rules.Override{
			Action: rules.ActionAllowRetry, Operator: by.Name, Reason: by.Reason, Resend: by.Name + ", by redrive",
		}
		_, err = decision.Write(ctx, b.desk.ledger(), b.desk.Trail, rec, allow, by.Reason)
	}
	if _, allowed := errors.AsType[*operator.UnauditedError](err); err != nil && !allowed {
		return err
	}
	return cmp.Or(b.route.Send(ctx, forRedrive(l.Message)), err)
}

// reload refuses a risk that the person has not seen. A harmless change passes, because an earlier letter with the same
// key causes one.
func (b *Batch) reload(ctx context.Context, l Letter) (store.Record, error) {
	if l.Record.Key.ID == "" || l.Unplaced() {
		return l.Record, nil
	}
	rec, err := b.desk.Ledger.Load(ctx, l.Record.Key)
	seen := l.CanPayAgain && rec.Revision == l.Record.Revision
	if err == nil && !seen && decision.RedriveCanPayAgain(rec, b.desk.ledger().Now()) {
		err = decision.ErrChanged
	}
	return rec, err
}

// Close hands the remaining letters back. It tries for up to 10 s, even if ctx has ended. A second call does no harm.
func (b *Batch) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), decision.CallTimeout)
	defer cancel()
	return b.route.Dead.Close(ctx)
}
