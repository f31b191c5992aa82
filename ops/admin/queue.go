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
	// OpenRedriver prepares to receive dead letters. The caller must close the redriver's DeadLetters source.
	OpenRedriver(ctx context.Context) (*Redriver, error)
}

// QueueDepth holds approximate message counts. A count is -1 if the broker cannot provide it.
type QueueDepth struct{ Waiting, InFlight, DeadLetters int64 }

// A Redriver receives the dead letters of a [Queue] and sends them back for processing.
type Redriver struct {
	Name        string       // name of the destination, or a list of names if there are several
	DeadLetters queue.Source // delivers the dead letters
	// DestinationOf returns the destination for a dead letter, or an error that tells the operator why it cannot be
	// redriven. If DestinationOf is nil, every dead letter goes to Name.
	DestinationOf func(m *queue.Message) (string, error)
	// Count returns the approximate number of dead letters, including those in flight. The operator tools compare it
	// with the number that they have received. If Count is nil, they assume that they have reached the end of the queue
	// when no more messages arrive.
	Count func(ctx context.Context) (int64, error)
	// Send copies a dead letter to its destination, then acks it. The copy must keep the message's age and
	// carry m.Identity. It must drop the broker's own deduplication ID, or the broker could discard it as a duplicate
	// and the ack would lose the message. Unless HoldTime is 0, Send is called concurrently for unrelated messages.
	Send        func(ctx context.Context, m *queue.Message) error
	HoldTime    time.Duration // how long a received message stays hidden; 0 means until DeadLetters is closed
	JoinTimeout time.Duration // extra time to wait for the first dead letter
	FIFO        bool          // dead letters arrive in order, and an in-flight one blocks the rest of its group
}

// Routing tells the console and the command-line tool which operations a queue's worker serves. They need this to find
// the record for a dead letter that carries no reference to it, such as one that SQS moved itself. They never guess,
// because different operations can use the same key.
type Routing struct {
	// Operations lists the worker's operations. A dead letter belongs to the one that matches its Operation-Name
	// attribute.
	//
	// The default is none.
	Operations []string
	// Types maps any other Operation-Name values to operations, as consumer.Route.Types does.
	//
	// The default is none.
	Types map[string]string
	// DefaultOperation is the operation for dead letters that have no Operation-Name attribute. Set it if the worker
	// has no routes. Leave it empty if the worker has a RoutingKey, which the tools cannot read.
	//
	// The default is none.
	DefaultOperation string
}
