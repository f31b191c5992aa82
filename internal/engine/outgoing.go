package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/wiretap"
	"github.com/claimonce/claimonce/store"
)

// Dispatch sends the unsent messages of a completed operation, marks them as sent, and returns the new record.
// replayed says that the caller is not the run that made the messages. It then sends them one by one, to learn which
// of them fail.
// After an error, the next duplicate or a reconciler sends them again. [ErrNoResult] means that they are lost.
func (l *Ledger) Dispatch(ctx context.Context, rec store.Record, replayed bool) (store.Record, error) {
	if !rec.Undispatched() {
		return rec, nil
	}
	if err := l.sendUnsent(ctx, rec, replayed, direct); err != nil {
		return rec, err
	}
	return l.Apply(ctx, rec, rules.Dispatched{Owner: rec.Owner, Epoch: rec.ReplyEpoch})
}

// direct is the [Courier] that only sends.
func direct(ctx context.Context, _ store.Outgoing, send func(context.Context) error) error {
	return send(ctx)
}

// sendUnsent sends a record's messages. If only some of them are accepted, it notes those in the record.
func (l *Ledger) sendUnsent(ctx context.Context, rec store.Record, replayed bool, courier Courier) error {
	messages, err := l.decodedMessages(ctx, rec)
	if err != nil {
		return &Error{Op: "dispatch", Key: rec.Key, Err: err}
	}
	d := store.Dispatch{Key: rec.Key, Replayed: replayed, Messages: messages}
	var accepted []int
	if replayed || slices.ContainsFunc(messages, func(o store.Outgoing) bool { return o.Accepted }) {
		accepted, err = l.sendEach(ctx, d, courier)
	} else {
		err = l.send(ctx, d)
	}
	if err == nil {
		return nil
	}
	if len(accepted) > 0 { // If this write fails, the next try only sends more copies.
		_, _ = l.Apply(ctx, rec, rules.Dispatched{Owner: rec.Owner, Epoch: rec.ReplyEpoch, Only: accepted})
	}
	// After a set-up error, the relay cannot send either until a person acts.
	relayed := l.relayed(rec.Key) && !errors.Is(err, store.ErrSetup)
	err = fmt.Errorf("sending %d messages: %w", len(messages), sendError{err, relayed})
	return &Error{Op: "dispatch", Key: rec.Key, Err: err}
}

// decodedMessages returns a record's messages, or none unless all can be decoded.
func (l *Ledger) decodedMessages(ctx context.Context, rec store.Record) ([]store.Outgoing, error) {
	messages := rec.Result.Clone().Outgoing // They are decoded in place.
	switch {
	case len(messages) != rec.Outgoing:
		return nil, fmt.Errorf("%w: only %d of %d messages are stored: send them by hand, then dismiss the record",
			ErrNoResult, len(messages), rec.Outgoing)
	case l.cfg.Sender == nil:
		return nil, fmt.Errorf("%w: the operation has messages to send: set the ledger's Config.Sender", store.ErrSetup)
	}
	for i := range messages {
		if err := l.decodeMessage(ctx, rec.Key, i, &messages[i]); err != nil {
			return nil, err
		}
	}
	return messages, nil
}

// sendEach passes each message to the Sender alone, and returns the positions of those that it accepts.
// It skips those that were accepted earlier. Groups go in parallel, and each stops at its first failure.
func (l *Ledger) sendEach(ctx context.Context, d store.Dispatch, courier Courier) (accepted []int, _ error) {
	groups := map[[3]string][]int{}
	for i, o := range d.Messages {
		if o.Accepted {
			continue
		}
		name := [3]string{o.To, o.Group}
		if o.Group == "" {
			name = [3]string{o.To, o.Key, o.Operation}
		}
		groups[name] = append(groups[name], i)
	}
	errs := make([]error, len(d.Messages))
	var mu sync.Mutex
	var tasks sync.WaitGroup
	for _, group := range groups {
		tasks.Go(func() {
			for _, i := range group {
				o := d.Messages[i]
				one := store.Dispatch{Key: d.Key, Replayed: d.Replayed, Messages: []store.Outgoing{o}}
				errs[i] = courier(ctx, o, func(ctx context.Context) error { return l.send(ctx, one) })
				if errs[i] != nil {
					return
				}
				mu.Lock()
				accepted = append(accepted, i)
				mu.Unlock()
			}
		})
	}
	tasks.Wait()
	return accepted, cmp.Or(errs...)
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
