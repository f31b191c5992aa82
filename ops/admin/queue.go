package admin

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A Queue is a queue or topic together with its dead letters. Packages sqsadmin and kafkaadmin implement it.
// It must be safe for concurrent use.
type Queue interface {
	// Depth counts messages without receiving any.
	Depth(ctx context.Context) (QueueDepth, error)
	// OpenRedriver prepares to receive dead letters. The caller closes the redriver's DeadLetters source.
	OpenRedriver(ctx context.Context) (*Redriver, error)
}

// QueueDepth holds approximate message counts. A count is -1 if the broker cannot tell.
type QueueDepth struct{ Waiting, InFlight, DeadLetters int64 }

// A Redriver receives the dead letters of a [Queue], and sends them back.
type Redriver struct {
	Name        string       // the destination, or a list of them
	DeadLetters queue.Source // delivers the dead letters
	// DestinationOf returns a dead letter's own destination. Its error tells an operator why it must stay.
	// If it is nil, every dead letter goes to Name.
	DestinationOf func(m *queue.Message) (string, error)
	// Count returns about how many dead letters there are, including those that anybody holds. The tools compare it
	// with what they have received. If it is nil, they take silence for the end of the queue.
	Count func(ctx context.Context) (int64, error)
	// Send copies a dead letter to its destination, then acks it. The copy must keep the message's age and
	// carry m.Identity.
	Send        func(ctx context.Context, m *queue.Message) error
	HoldTime    time.Duration // how long a received message stays hidden; 0 means until DeadLetters is closed
	JoinTimeout time.Duration // the extra time that the first dead letter may take to arrive
	FIFO        bool          // dead letters arrive in order, and a held one hides the rest of its group
}

// Routing tells the console and the command line which operations a queue's worker serves. They need it to find the
// record of a dead letter that doesn't name it, such as one that SQS has moved. They never guess, because two
// operations can have the same key.
type Routing struct {
	// Operations are the worker's operations. A dead letter belongs to one if its attribute Operation-Name has that
	// name.
	//
	// The default is none.
	Operations []string
	// Types gives the operation of each other value of Operation-Name, as consumer.Route.Types does.
	//
	// The default is none.
	Types map[string]string
	// DefaultOperation is the operation of the dead letters without Operation-Name. Set it if the worker has no routes.
	// Leave it empty if the worker has a RoutingKey, which the tools cannot read.
	//
	// The default is none.
	DefaultOperation string
}
