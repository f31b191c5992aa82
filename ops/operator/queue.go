package operator

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A Queue is a queue or topic together with its dead letters. Packages operator/sqs and operator/kafka implement it.
// It must be safe for concurrent use.
type Queue interface {
	// Depth counts messages without receiving any.
	Depth(ctx context.Context) (Depth, error)
	// Open prepares to receive dead letters. The caller closes the route's Dead source.
	Open(ctx context.Context) (*Route, error)
}

// Depth holds approximate message counts. A count is -1 if the broker cannot tell.
type Depth struct{ Waiting, InFlight, Dead int64 }

// A Route leads from the dead letters back to their queue.
type Route struct {
	Name     string       // the destination
	Consumer Consumer     // the destination's consumer; it need not run
	Dead     queue.Source // delivers the dead letters
	// Send copies a dead letter to the destination, then acks it. The copy must have the attributes named in keep.
	Send func(ctx context.Context, m *queue.Message, keep []string) error
	Hold time.Duration // how long a received dead letter stays hidden from others; 0 means until Dead is closed
	Join time.Duration // the extra time that the first dead letter may take to arrive
	FIFO bool          // dead letters arrive in order, and a held one hides the rest of its group
}

// A Consumer is the part of a consumer.Consumer that the preview of a redrive needs.
type Consumer interface {
	Identify(m *queue.Message) (dedupe.Key, *deadletter.Refusal)
	Attributes() []string
	Ledger() *dedupe.Ledger
}
