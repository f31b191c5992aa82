package queue

import (
	"time"

	"github.com/claimonce/claimonce/internal/enum"
)

// A Disposition is the way in which a delivery ends.
type Disposition uint8

const (
	// Acked removes the message. A source may defer and batch acks. A second ack of one delivery does no harm.
	Acked Disposition = iota + 1
	// Nacked hands the message back. The messages of a group are nacked in order, and must come back in that order.
	Nacked
	// DeadLettered moves the message to the dead-letter queue. The source makes the copy durable before it removes the
	// original. Its error wraps [ErrNotHeld], [ErrCopied], [ErrNoDeadLetter] or [ErrSetup] where one of them applies.
	DeadLettered
	// Abandoned gives the delivery up without an answer, so the message returns after its visibility timeout.
	// A source without such a timeout must arrange the redelivery itself.
	Abandoned
)

// String returns the name that logs and metrics use.
func (d Disposition) String() string {
	return enum.Name(d-1, "acked", "nacked", "dead-lettered", "abandoned")
}

// A Disposal tells a source how to end a delivery.
type Disposal struct {
	Disposition Disposition
	// Delay is how long a nacked message stays away, at least.
	Delay time.Duration
	// KeepOrder says that a nacked message goes back only because the worker stops or lacks room. A source that can
	// move a nacked message elsewhere must not move this one, because later messages of its group would pass it.
	KeepOrder bool
	// LingerUntil is set if nothing waits for an ack. The source may then take a second to fill a batch with it, but
	// must send it as soon as the channel is closed.
	LingerUntil <-chan struct{}

	// The other fields explain a nack or a dead letter. A source that copies the message writes them beside the copy.
	// Only Detail may quote the payload, and only Identity holds the key.

	Reason   string // a short code
	Detail   string // a sentence for people
	Attempts int    // 0 if unknown
	History  string // a JSON object, or empty
	// Identity names a dead letter's record, so that tools need not know where the key is. It is a JSON object of a few
	// hundred bytes, at most 4 KiB. The copy must carry it unchanged, however full it is, in place of any earlier one.
	Identity string
}
