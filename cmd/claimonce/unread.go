package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// itemsLookedAt limits the sample of stored items to a few read units.
const itemsLookedAt = 100

// unread counts the items that are unreadable for the same reason.
type unread struct {
	count   int
	first   string // its id
	foreign bool   // no operation can meet it
}

// stored looks at some items, whatever wrote them.
func (c *checkup) stored(ctx context.Context, store *dynamo.Store) {
	faults := map[string]unread{}
	page, err := store.Browse(ctx, dedupe.Browse{Limit: itemsLookedAt, Unreadable: func(id string, err error) {
		fault := err.Error()
		item, known := errors.AsType[*dynamo.ItemError](err)
		if known {
			fault = "its " + item.Attribute + " " + item.Problem
		}
		u, seen := faults[fault]
		if !seen {
			u = unread{first: id, foreign: known && item.Attribute == "id"}
		}
		u.count++
		faults[fault] = u
	}})
	if err != nil && !c.denied(err, false, "the table "+c.table,
		"what is stored was not looked at, and a worker with a Reconciler could not look through it either") {
		c.errors(err)
	}
	for _, fault := range slices.Sorted(maps.Keys(faults)) {
		u := faults[fault]
		what := fmt.Sprintf("%d of %d items looked at cannot be read, such as %s: %s",
			u.count, page.Read, u.first, fault)
		c.note(u.foreign, what, "give that program a table of its own")
		c.wrong(!u.foreign, what,
			"mend what writes them, then mend or delete them: "+
				"an operation whose record cannot be read does not run, and TTL deletes by seconds alone")
	}
	c.spelling(page.Records)
}
