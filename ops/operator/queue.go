package operator

import (
	"context"
	"time"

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
	Name string       // the destination, or a list of them
	Dead queue.Source // delivers the dead letters
	// To returns a letter's own destination. Its error tells a person why the letter must stay.
	// If To is nil, every letter goes to Name.
	To func(m *queue.Message) (string, error)
	// Send copies a dead letter to its destination, then acks it. The copy must keep the letter's age and
	// carry m.Identity.
	Send func(ctx context.Context, m *queue.Message) error
	Hold time.Duration // how long a received dead letter stays hidden from others; 0 means until Dead is closed
	Join time.Duration // the extra time that the first dead letter may take to arrive
	FIFO bool          // dead letters arrive in order, and a held one hides the rest of its group
}
