package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// saw notes that something was checked, so that a clean report can list it.
func (c *checkup) saw(what string) { c.looked = append(c.looked, what) }

func (c *checkup) unseen() string {
	var open []string
	if !c.sample {
		open = append(open, "messages (--sample)")
	}
	if !c.asWorker && c.broker.queue != "" {
		open = append(open, "whether a worker may delete messages and send dead letters (--as-worker)")
	}
	if c.probeFor == 0 {
		open = append(open, "whether a worker receives (--probe 1m)")
	}
	return strings.Join(open, ", ")
}

// spelling warns if the operation has no records. A misspelt name would otherwise pass every check.
func (c *checkup) spelling(looked []dedupe.Record) {
	if len(looked) == 0 {
		return // a new table is no fault
	}
	var names []string
	for _, rec := range looked {
		if rec.Key.Operation == c.rules.scope.operation {
			c.saw("the operation's name")
			return
		}
		if name := rec.Key.Operation; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	c.note(true, fmt.Sprintf("none of the %d records looked at is of the operation %q, but of %s", len(looked),
		c.rules.scope.operation, strings.Join(names, ", ")),
		"if it is not a new one, give --operation the name that the consumer has")
}
