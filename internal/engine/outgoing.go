package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/wiretap"
	"github.com/claimonce/claimonce/store"
)

// Dispatch sends the unsent messages of a completed operation, marks them as sent, and returns the new record.
// replayed says that the caller is not the run that made the messages.
// After an error, the next duplicate or a reconciler sends them again. [ErrNoResult] means that they are lost.
func (l *Ledger) Dispatch(ctx context.Context, rec store.Record, replayed bool) (store.Record, error) {
	if !rec.Undispatched() {
		return rec, nil
	}
	var err error
	switch res := rec.Result.Clone(); { // publish decodes in place.
	case len(res.Outgoing) != rec.Outgoing:
		err = fmt.Errorf("%w: only %d of %d messages are stored: send them by hand, then dismiss the record",
			ErrNoResult, len(res.Outgoing), rec.Outgoing)
	case l.cfg.Sender == nil:
		err = fmt.Errorf("%w: the operation has messages to send: set the ledger's Config.Sender", store.ErrSetup)
	default:
		err = l.publish(ctx, store.Dispatch{Key: rec.Key, Replayed: replayed, Messages: res.Outgoing})
	}
	if err != nil {
		return rec, &Error{Op: "dispatch", Key: rec.Key, Err: err}
	}
	return l.Apply(ctx, rec, rules.Dispatched{Owner: rec.Owner, Epoch: rec.ReplyEpoch})
}

// publish decodes the messages in place, and sends none unless all can be decoded.
func (l *Ledger) publish(ctx context.Context, d store.Dispatch) (err error) {
	for i := range d.Messages {
		if err := l.decodeMessage(ctx, d.Key, i, &d.Messages[i]); err != nil {
			return err
		}
	}
	if accepted, _ := ctx.Value(acceptedKey{}).(*sync.Map); accepted != nil {
		err = l.sendRest(ctx, d, accepted)
	} else {
		err = l.send(ctx, d)
	}
	if err != nil {
		// After a set-up error, the relay cannot send either until a person acts.
		relayed := l.relayed(d.Key) && !errors.Is(err, store.ErrSetup)
		return fmt.Errorf("sending %d messages: %w", len(d.Messages), sendError{err, relayed})
	}
	return nil
}

func (l *Ledger) send(ctx context.Context, d store.Dispatch) error {
	return guard.Err(func() error { return l.cfg.Sender.Send(wiretap.Unwatched(ctx), d) })
}

func (l *Ledger) decodeMessage(ctx context.Context, key store.Key, n int, o *store.Outgoing) error {
	switch {
	case l.cfg.Results != nil:
		return l.cfg.Results.DecodeMessage(wiretap.Unwatched(ctx), key, n, o)
	case o.Encoding == "":
		return nil
	}
	return fmt.Errorf("%w: a message is encoded as %q: set Config.Results as its writer did",
		store.ErrSetup, o.Encoding)
}
