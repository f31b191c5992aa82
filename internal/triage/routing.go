package triage

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/queue"
)

// OperationRouting says which operations, such as "refund", a queue's worker serves. The operation is part of a
// record's key, so the tools need it to find the record of a dead letter that does not name it. Types maps other values
// of the attribute Operation-Name to operations. admin.Routing has the same fields, and documents them.
type OperationRouting struct {
	Operations       []string
	Types            map[string]string
	DefaultOperation string
}

// OperationOfMessage returns the operation that a message's attribute Operation-Name asks for,
// or "" if that is not known.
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

// CheckRouting reports each operation that Types or DefaultOperation names, but Operations lacks.
func CheckRouting(r OperationRouting) error {
	var errs []error
	if len(r.Operations) == 0 || slices.Contains(r.Operations, "") {
		errs = append(errs, errors.New("name each of the queue's operations"))
	}
	if r.DefaultOperation != "" && !slices.Contains(r.Operations, r.DefaultOperation) {
		errs = append(errs, fmt.Errorf("messages without a type ask for %q: list it among the operations",
			r.DefaultOperation))
	}
	for _, name := range slices.Sorted(maps.Keys(r.Types)) {
		switch operation := r.Types[name]; {
		case name == "":
			errs = append(errs, errors.New("a type is empty: name that operation as the default one"))
		case !slices.Contains(r.Operations, operation):
			errs = append(errs, fmt.Errorf("the type %q asks for %q: list it among the operations", name, operation))
		}
	}
	return errors.Join(errs...)
}
