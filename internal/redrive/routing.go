package redrive

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/queue"
)

// OperationRouting describes which operations, such as "refund", a queue's worker serves. The operation is part of a
// record's key, so the tools need the routing to find the record of a dead letter that does not specify its operation.
// Types maps other values of the Operation-Name attribute to operations. The fields are documented on admin.Routing.
type OperationRouting struct {
	Operations       []string
	Types            map[string]string
	DefaultOperation string
}

// OperationOfMessage returns the operation that r routes m to, based on its Operation-Name attribute, or "" if the
// operation is not known.
func OperationOfMessage(r OperationRouting, m *queue.Message) string {
	name, _, err := m.Attribute(queue.DefaultOperationAttribute)
	switch {
	case err != nil:
		return ""
	case name == "":
		return r.DefaultOperation
	case r.Types[name] != "":
		return r.Types[name]
	case slices.Contains(r.Operations, name):
		return name
	}
	return ""
}

// CheckRouting validates r. Every operation that Types or DefaultOperation refers to must be listed in Operations.
func CheckRouting(r OperationRouting) error {
	var errs []error
	if len(r.Operations) == 0 || slices.Contains(r.Operations, "") {
		errs = append(errs, errors.New("the queue needs at least one operation, and each must have a name"))
	}
	if r.DefaultOperation != "" && !slices.Contains(r.Operations, r.DefaultOperation) {
		errs = append(errs, fmt.Errorf("messages without a type are routed to %q: add it to the operations",
			r.DefaultOperation))
	}
	for _, name := range slices.Sorted(maps.Keys(r.Types)) {
		switch operation := r.Types[name]; {
		case name == "":
			errs = append(errs, errors.New("a message type is empty: make its operation the default instead"))
		case !slices.Contains(r.Operations, operation):
			errs = append(errs, fmt.Errorf("the type %q is routed to %q: add it to the operations", name, operation))
		}
	}
	return errors.Join(errs...)
}
