package operator

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/queue"
)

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
