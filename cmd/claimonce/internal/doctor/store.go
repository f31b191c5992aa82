package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/ddbtable"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// records tries a worker's calls on the table. Its write changes nothing, because it expects an impossible revision.
func (c *checkup) records(ctx context.Context, ledger *dedupe.Ledger) {
	key := dedupe.Key{Tenant: c.Worker.Tenant, Operation: c.Worker.Operation, ID: "claimonce-doctor"}
	if _, err := c.Store.Load(ctx, key); err != nil && !c.deniedRecords(err) {
		if !errors.Is(err, dedupe.ErrSetup) { // The worker's own check reports a missing table.
			c.errors(err)
		}
		return
	}
	never := store.Record{
		Schema: store.SchemaVersion, Key: key, State: store.StateRetryable, Revision: "claimonce-doctor",
	}
	_, err := c.Store.Swap(ctx, key, store.AtRevision("none"), never)
	if !c.deniedRecords(err) && !errors.Is(err, store.ErrConflict) {
		c.errors(err)
	}
	c.waiting(ctx, ledger, c.described(ctx))
	if store, ok := c.Store.(store.Lister); ok {
		c.sampleStore(ctx, store)
	}
}

// waiting reports the operations that need a person.
func (c *checkup) waiting(ctx context.Context, ledger *dedupe.Ledger, described bool) {
	found, err := oncall.Desk{Desk: &operator.Desk{Ledger: ledger}}.Waiting(ctx, operator.Scope{})
	if !c.denied(err, false, "the table's index",
		"neither doctor nor a reconciler can read the attention list") &&
		(!described || !errors.Is(err, dedupe.ErrSetup)) { // The worker's own check reports a missing index.
		c.errors(err)
	}
	c.note(len(found) == 1, "1 operation needs a person", "claimonce list --attention")
	c.note(len(found) > 1, fmt.Sprintf("%d operations need a person", len(found)), "claimonce list --attention")
}

// sampledItems limits the sample to a few read units.
const sampledItems = 100

// unreadable counts the items that are unreadable for the same reason.
type unreadable struct {
	count   int
	first   string // the first item's id
	foreign bool   // the items belong to no operation
}

// sampleStore checks some items, whatever wrote them.
func (c *checkup) sampleStore(ctx context.Context, records store.Lister) {
	faults := map[string]unreadable{}
	note := func(id string, err error) {
		fault := err.Error()
		item, known := errors.AsType[*ddbtable.ItemError](err)
		if known {
			fault = "its " + item.Attribute + " " + item.Problem
		}
		u, seen := faults[fault]
		if !seen {
			u = unreadable{first: id, foreign: known && item.Attribute == "id"}
		}
		u.count++
		faults[fault] = u
	}
	page, err := records.List(ctx, store.Query{Whole: true, Limit: sampledItems, Unreadable: note})
	if err != nil && !c.denied(err, false, "the table "+c.Table,
		"neither doctor nor a reconciler can scan the records") {
		c.errors(err)
	}
	for _, fault := range slices.Sorted(maps.Keys(faults)) {
		u := faults[fault]
		what := fmt.Sprintf("%d of %d sampled items cannot be read, such as %s: %s",
			u.count, page.Read, u.first, fault)
		c.note(u.foreign, what, "give that program a table of its own")
		c.wrong(!u.foreign, what,
			"fix the program that writes them, then repair or delete them: "+
				"an operation whose record cannot be read does not run, and TTL only understands seconds")
	}
	c.spelling(page.Records)
}

// spelling warns if the operation has no records. A misspelt name would otherwise pass every check.
func (c *checkup) spelling(sample []store.Record) {
	if len(sample) == 0 {
		return // A new table is empty.
	}
	var names []string
	for _, rec := range sample {
		if rec.Key.Operation == c.Worker.Operation {
			c.checked("the operation's name")
			return
		}
		if name := rec.Key.Operation; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	c.note(true, fmt.Sprintf("none of the %d sampled records has the operation %q; found %s", len(sample),
		c.Worker.Operation, strings.Join(names, ", ")),
		"unless the operation is new, check the spelling of --operation")
}
