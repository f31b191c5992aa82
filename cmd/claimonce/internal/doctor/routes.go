package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/pathbody"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
)

// operationOf returns the operation of a sampled message, or "" if that is not known.
// Unlike redrive, doctor checks a whole worker. So a single --operation says that the worker has no other.
func (c *checkup) operationOf(m *queue.Message) string {
	routing := c.Worker.Routing
	if len(routing.Operations) == 1 {
		routing.Untyped = routing.Operations[0]
	}
	return routing.OperationOf(m)
}

// typeOf says which operation a sampled message asks for. It says nothing if that is the worker's only one.
func (c *checkup) typeOf(m *queue.Message) []Finding {
	const attribute = queue.DefaultOperationAttribute
	const refused = "dead-letters them as " + deadletter.UnknownOperation
	name, _, err := m.Attribute(attribute)
	switch operation := c.operationOf(m); {
	case err != nil:
		return []Finding{{true, "would be refused: " + err.Error(), ""}}
	case operation != "" && len(c.Worker.Operations) == 1:
		return nil
	case operation != "":
		return []Finding{{false, fmt.Sprintf("ask for the operation %q", operation), ""}}
	case name == "":
		return []Finding{{
			false, "have no attribute " + attribute,
			`that is fine if the worker has a RoutingKey, or a route with the type ""; otherwise it ` + refused,
		}}
	}
	return []Finding{{
		false, fmt.Sprintf("have the type %.100q, which no flag names", name),
		"if the worker has a route for it, add --operation or --type; otherwise it " + refused,
	}}
}

// routes reports the routes of a worker that has answered a probe, and the flags that contradict them.
func (c *checkup) routes(a pathbody.Arrival) {
	actual := operator.Routing{Operations: a.Serves(), Types: map[string]string{}, Untyped: a.Types[""]}
	for name, operation := range a.Types {
		if name != "" && name != operation {
			actual.Types[name] = operation
		}
	}
	fix := "give doctor, redrive and console these flags: " + flagsOf(actual)
	if what := fmt.Sprintf("the worker has routes for %q", a.Routes); !c.reported(what) {
		c.note(len(a.Routes) > 0, what, fix)
	}
	claimed := map[string]string{"": c.Worker.Untyped}
	maps.Copy(claimed, c.Worker.Types)
	for _, name := range slices.Sorted(maps.Keys(claimed)) {
		what := fmt.Sprintf("the flags give the type %q to %q, but the worker does not: "+
			"redrive could read another operation's record", name, claimed[name])
		c.wrong(claimed[name] != "" && claimed[name] != a.Types[name] && !c.reported(what), what, fix)
	}
}

func flagsOf(r operator.Routing) string {
	var flags []string
	for _, operation := range r.Operations {
		flags = append(flags, fmt.Sprintf("--operation %q", operation))
	}
	for _, name := range slices.Sorted(maps.Keys(r.Types)) {
		flags = append(flags, fmt.Sprintf("--type %q", name+"="+r.Types[name]))
	}
	if r.Untyped != "" {
		flags = append(flags, fmt.Sprintf("--untyped %q", r.Untyped))
	}
	return strings.Join(flags, " ")
}
