package engine

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An Outbox publishes stored messages. Make one with outbox.New.
type Outbox interface {
	// Publish returns nil once the destinations have accepted all messages. See [Ledger.Dispatch] for replayed.
	Publish(ctx context.Context, l *Ledger, key store.Key, stored []store.Outgoing, replayed bool) error
}

// Dispatch sends the unsent messages of a completed operation, marks them as sent, and returns the new record.
// replayed says that the caller is not the run that made the messages.
// After an error, the next duplicate or a reconciler sends them again. [ErrNoResult] means that they are lost.
func (l *Ledger) Dispatch(ctx context.Context, rec store.Record, replayed bool) (store.Record, error) {
	if !rec.Undispatched() {
		return rec, nil
	}
	var err error
	switch res := rec.Result.Clone(); { // Publish decodes in place.
	case len(res.Outgoing) != rec.Outgoing:
		err = fmt.Errorf("%w: only %d of %d messages are stored: send them by hand, then dismiss the record",
			ErrNoResult, len(res.Outgoing), rec.Outgoing)
	case l.cfg.Outbox == nil:
		err = fmt.Errorf("%w: the operation has messages to send: set Config.Outbox, or a consumer's Sender",
			store.ErrSetup)
	default:
		err = l.cfg.Outbox.Publish(ctx, l, rec.Key, res.Outgoing, replayed)
	}
	if err != nil {
		return rec, &Error{Op: "dispatch", Key: rec.Key, Err: err}
	}
	return l.Apply(ctx, rec, rules.Dispatched{Owner: rec.Owner, Epoch: rec.ReplyEpoch})
}
