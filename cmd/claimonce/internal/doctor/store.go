package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/ddbtable"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/timetext"
	"github.com/claimonce/claimonce/store"
)

// records tries a worker's calls on the table.
func (c *checkup) records(ctx context.Context, ledger *dedupe.Ledger) {
	for _, operation := range c.Worker.Operations { // A policy can allow the keys of one, and not those of another.
		if !c.tryRecord(ctx, operation) {
			return
		}
	}
	c.waiting(ctx, ledger, c.described(ctx))
	if traits := c.Store.Describe(); traits.List != nil {
		c.sampleStore(ctx, traits)
	}
}

// tryRecord reports whether the table is there. Its write changes nothing, because it expects an impossible revision.
func (c *checkup) tryRecord(ctx context.Context, operation string) bool {
	key := dedupe.Key{Tenant: c.Worker.Tenant, Operation: operation, ID: "claimonce-doctor"}
	if _, err := c.Store.Load(ctx, key); err != nil && !c.deniedRecords(err, operation) {
		if !errors.Is(err, dedupe.ErrSetup) { // The worker's own check reports a missing table.
			c.errors(err)
		}
		return false
	}
	never := store.Record{
		Schema: store.SchemaVersion, Key: key, State: store.StateRetryable, Revision: "claimonce-doctor",
	}
	_, err := c.Store.Swap(ctx, key, store.AtRevision("none"), never)
	if !c.deniedRecords(err, operation) && !errors.Is(err, store.ErrConflict) {
		c.errors(err)
	}
	return true
}

// waiting reports the operations that need a person.
func (c *checkup) waiting(ctx context.Context, ledger *dedupe.Ledger, described bool) {
	client := admin.Client{Ledger: ledger}
	found, err := client.Waiting(ctx, admin.Scope{})
	if !c.denied(err, true, "the table's index", neededByWorker) &&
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
func (c *checkup) sampleStore(ctx context.Context, records store.Traits) {
	faults := map[string]unreadable{}
	note := func(id string, err error) {
		if errors.Is(err, store.ErrNewerSchema) { // That is normal during an upgrade.
			return
		}
		fault := err.Error()
		item, known := errors.AsType[*ddbtable.ItemError](err)
		if known {
			fault = "its " + item.Attribute + " " + item.Problem
		}
		u, seen := faults[fault]
		if !seen {
			u = unreadable{first: cmp.Or(id, "one without a key"), foreign: known && item.Attribute == "id"}
		}
		u.count++
		faults[fault] = u
	}
	page, err := records.List(ctx, store.Query{Whole: true, Limit: sampledItems, Unreadable: note})
	if err != nil && !c.denied(err, false, "the table "+c.Table,
		"doctor cannot sample the records, and a worker starts only with reconcile.NeverScan") {
		c.errors(err)
	}
	for _, fault := range slices.Sorted(maps.Keys(faults)) {
		u := faults[fault]
		what := fmt.Sprintf("%d of %d sampled items cannot be read, such as %s: %s",
			u.count, page.Read, u.first, fault)
		c.note(u.foreign, what, "give that program a table of its own")
		c.wrong(!u.foreign, what,
			"fix the program that writes them, then repair them, as a deleted record allows a second run: "+
				"an operation whose record cannot be read does not run, and TTL only understands seconds")
	}
	if c.DynamoDB == nil {
		c.unswept(page.Records)
	}
	c.spelling(slices.DeleteFunc(page.Records, engine.IsBookmark))
}

// unswept notes records that expired long ago. PostgreSQL lists by a hash of the key, so the sample is a fair one.
func (c *checkup) unswept(sample []store.Record) {
	overdue := 0
	for _, rec := range sample {
		if !rec.ExpiresAt.IsZero() && time.Since(rec.ExpiresAt) > rules.DeletionOverdue {
			overdue++
		}
	}
	c.note(overdue > 0, fmt.Sprintf("%d of %d sampled records expired more than %s ago, and nothing has deleted them",
		overdue, len(sample), timetext.InDays(rules.DeletionOverdue)),
		`unless your sweeper was only paused, add "go store.RunSweeper(ctx, logger)" to one process, `+
			`or schedule "claimonce purge --yes"`)
}

// spelling warns of each operation that has no records. A misspelt name would otherwise pass every check.
func (c *checkup) spelling(sample []store.Record) {
	if len(sample) == 0 {
		return // A new table is empty.
	}
	found := map[string]bool{}
	for _, rec := range sample {
		found[rec.Key.Operation] = true
	}
	for _, operation := range c.Worker.Operations {
		c.note(!found[operation], fmt.Sprintf("none of the %d sampled records has the operation %q; found %s",
			len(sample), operation, strings.Join(slices.Sorted(maps.Keys(found)), ", ")),
			"unless the operation is new, check the spelling of --operation")
	}
	if !slices.ContainsFunc(c.Worker.Operations, func(operation string) bool { return !found[operation] }) {
		c.checked("the operation's name")
	}
}
