package engine

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// AnnounceRelay says which operations a relay serves while it works. relay identifies it. Nil withdraws the relay.
func (l *Ledger) AnnounceRelay(relay any, operations []string) {
	if operations == nil {
		l.relays.Delete(relay)
	} else {
		l.relays.Store(relay, operations)
	}
}

// relayed reports whether a running relay will find the key's unsent messages.
func (l *Ledger) relayed(key store.Key) bool {
	for _, v := range l.relays.Range {
		if operations, _ := v.([]string); slices.Contains(operations, key.Operation) {
			return true
		}
	}
	return false
}

// A Courier stands between a relay and the Sender. It passes one message on by calling send, or answers without that.
// It is called concurrently.
type Courier func(ctx context.Context, o store.Outgoing, send func(context.Context) error) error

// Relay is [Ledger.Dispatch] for a relay. overtaken reports that somebody else has sent the messages, before or
// meanwhile.
func (l *Ledger) Relay(ctx context.Context, rec store.Record, courier Courier) (overtaken bool, err error) {
	if !rec.Undispatched() {
		return true, nil
	}
	if err := l.sendUnsent(ctx, rec, true, courier); err != nil {
		return false, err
	}
	ev := rules.Dispatched{Owner: rec.Owner, Epoch: rec.ReplyEpoch}
	w, err := l.apply(ctx, rec, ev)
	if err == nil {
		err = w.Refusal()
	}
	if err != nil {
		return false, &Error{Op: ev.Name(), Key: rec.Key, Err: err}
	}
	return w.Outcome == rules.OutcomeRepeated, nil
}
