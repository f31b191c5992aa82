package dedupe

import (
	"context"
	"fmt"
	"time"
)

// An Outgoing is a message that is stored with an operation's completion and sent afterwards: see package outbox.
type Outgoing struct {
	// To is the destination: a queue's URL for SQS, a topic for Kafka.
	To string
	// Key is the message's idempotency key. If it uses Config.KeyCharacters, the receiver must allow them too.
	// Default: ID. Like a step's key, it stays the same for the same work, even if the record is lost. It changes if an
	// operator lets a completed operation run again.
	Key string
	// Group is the group of a FIFO queue, or the key of a Kafka record. It orders the messages of one operation.
	// Messages of different operations can overtake each other, so give them a version if their order matters.
	// Include the tenant: a stuck message holds up its whole group. Default: a group for each tenant and Key.
	Group      string
	Attributes map[string]string
	Body       []byte

	// Package outbox sets the other fields.

	ID        string    // the same each time this message is sent
	Encoding  string    // as in [Result]; a sender never sees it
	Size      int       // of Body before encoding
	CreatedAt time.Time // when the handler added the message
}

// An Outbox publishes stored messages. Make one with outbox.New.
type Outbox interface {
	// Publish returns nil once the destinations have accepted all messages. See [Ledger.Dispatch] for replayed.
	Publish(ctx context.Context, l *Ledger, key Key, stored []Outgoing, replayed bool) error
}

// Dispatch sends the unsent messages of a completed operation, marks them as sent, and returns the new record.
// replayed says that the caller is not the run that made the messages.
// After an error, the next duplicate or a reconciler sends them again. [ErrNoResult] means that they are lost.
func (l *Ledger) Dispatch(ctx context.Context, rec Record, replayed bool) (Record, error) {
	if !rec.Undispatched() {
		return rec, nil
	}
	var err error
	switch res := cloneResult(rec.Result); { // Publish decodes in place.
	case len(res.Outgoing) != rec.Outgoing:
		err = fmt.Errorf("%w: only %d of %d messages are stored: send them by hand, then dismiss the record",
			ErrNoResult, len(res.Outgoing), rec.Outgoing)
	case l.cfg.Outbox == nil:
		err = fmt.Errorf("%w: the operation has messages to send: set Config.Outbox, or a consumer's Sender", ErrSetup)
	default:
		err = l.cfg.Outbox.Publish(ctx, l, rec.Key, res.Outgoing, replayed)
	}
	if err != nil {
		return rec, &Error{Op: "dispatch", Key: rec.Key, Err: err}
	}
	return l.Apply(ctx, rec, Dispatched{Owner: rec.Owner, Epoch: rec.ReplyEpoch})
}

// AwaitsRelay reports whether the record has unsent messages that no redelivery will send: see outbox.Relay.
// Stores index these records. A worker's records are left out, because the index would cost them two more writes.
func (r Record) AwaitsRelay() bool {
	return r.Undispatched() && r.NeedsAttention == 0 && !r.AttentionAt.IsZero()
}
