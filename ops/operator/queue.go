package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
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

// Routing repeats for the tools which operations a queue's worker serves.
//
// A dead letter usually names its record, because a worker wrote it. It doesn't if SQS moved it, or if the worker knew
// no route for it. The tools then read a record only if Routing gives the letter's operation. They never guess, because
// two operations can have the same key.
type Routing struct {
	// Operations are the worker's operations. A letter belongs to one if its attribute Operation-Name has that name.
	Operations []string
	// Types gives the operation of each other value of Operation-Name, as consumer.Route.Types does.
	Types map[string]string
	// Untyped is the operation of the letters without Operation-Name. Set it if the worker has no routes.
	// Leave it empty if the worker has a RoutingKey, which the tools cannot read.
	Untyped string
}

// OperationOf returns the operation that a message's attribute Operation-Name asks for, or "" if that is not known.
func (r Routing) OperationOf(m *queue.Message) string {
	name, _, err := m.Attribute(queue.DefaultOperationAttribute)
	switch {
	case err != nil:
		return ""
	case name == "":
		return r.Untyped
	case r.Types[name] != "":
		return r.Types[name]
	case slices.Contains(r.Operations, name):
		return name
	}
	return ""
}

// Validate reports each operation that Types or Untyped names, but Operations lacks.
func (r Routing) Validate() error {
	var errs []error
	if len(r.Operations) == 0 || slices.Contains(r.Operations, "") {
		errs = append(errs, errors.New("name each of the queue's operations"))
	}
	if r.Untyped != "" && !slices.Contains(r.Operations, r.Untyped) {
		errs = append(errs, fmt.Errorf("messages without a type ask for %q: list it among the operations", r.Untyped))
	}
	for _, name := range slices.Sorted(maps.Keys(r.Types)) {
		switch operation := r.Types[name]; {
		case name == "":
			errs = append(errs, errors.New("a type is empty: name that operation as the untyped one"))
		case !slices.Contains(r.Operations, operation):
			errs = append(errs, fmt.Errorf("the type %q asks for %q: list it among the operations", name, operation))
		}
	}
	return errors.Join(errs...)
}
