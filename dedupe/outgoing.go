package dedupe

import (
	"context"
	"maps"
	"slices"
	"time"
)

// An Outgoing is a message that an operation sends because it took effect: a reply, or the next piece of work. It is stored with the
// completion and sent after it, so that a crash in between loses nothing: see [Operation.Send].
type Outgoing struct {
	// To names where it goes, as the sender understands it: for SQS the queue's URL, for Kafka the topic.
	To string
	// Key is the idempotency key that it carries. Default: ID, so that an override's second run sends new ones.
	// It may use Config.KeyCharacters; the receiver must then allow them too.
	Key string
	// Group keeps the order of messages where the destination has groups: the group of a FIFO queue, the key of a Kafka record.
	Group      string
	Attributes map[string]string
	Body       []byte

	// ID is made of the operation's key, its reply epoch and the message's place: the same whoever sends it, and how often. Set by the
	// ledger.
	ID string
	// Encoding names what was done to Body: see [Result]. Set by the ledger; a sender never sees it.
	Encoding string
	// Size is what Body had before that. Set by the ledger.
	Size int
	// CreatedAt is when the handler gave it. Set by the ledger.
	CreatedAt time.Time
}

func (o Outgoing) clone() Outgoing {
	o.Attributes = maps.Clone(o.Attributes)
	o.Body = slices.Clone(o.Body)
	return o
}

// A Sender sends messages of completed operations. It is safe for concurrent use.
type Sender interface {
	// Check says what the destination would refuse of the messages, as far as can be told without a call. It is asked for each message
	// before that becomes part of an operation, without ID and CreatedAt: the handler can still correct it then, while what is found
	// wrong with a message of a completed operation stays unsent until a person comes.
	Check(d Dispatch) error
	// Send returns when all messages are accepted for good; an error means that all may be sent again, with the same ids.
	Send(ctx context.Context, d Dispatch) error
}

// A SendFunc is a [Sender] that has nothing to check.
type SendFunc func(ctx context.Context, d Dispatch) error

// Check implements [Sender].
func (SendFunc) Check(Dispatch) error { return nil }

// Send implements [Sender].
func (f SendFunc) Send(ctx context.Context, d Dispatch) error { return f(ctx, d) }

// A Dispatch is what a sender is given: all messages of one operation, in order.
type Dispatch struct {
	Key      Key  // of the operation that sends them
	Replayed bool // whoever sends them is not the run that made them; they may have been sent before
	Messages []Outgoing
}
