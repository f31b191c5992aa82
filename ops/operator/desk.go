package operator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// A Desk holds everything that an operator works with. Only Ledger is required.
// A Desk is safe for concurrent use as long as its fields do not change.
//
// Invariants:
//   - No record changes before Trail has stored an entry that says who acts, and why.
//   - A decision is written only on the record that the person saw, or on one that was only refused again since.
//   - An import writes only where there is no record.
//   - List, Compare and the methods that begin with Plan write nothing.
type Desk struct {
	// Ledger gives access to the records. Build it on the workers' store.
	Ledger *dedupe.Ledger
	// Trail stores the audit entries of decisions, in place of the ledger's Observe callback. Set it to allow changes.
	// Default: none, so the desk is read-only. It must be safe for concurrent use.
	Trail audit.Sink
	// Archive reads the audit trail back. Set it to let a console show histories, recent work and decisions.
	Archive audit.Reader
	// Queues let a console count and redrive dead letters. Each is listed under the name of its operation.
	// List a queue with several operations once, under any name, and give it a Routing.
	Queues map[string]Queue
	// Routing says which operations a queue carries. Set it if the queue's worker has routes.
	// Its keys are those of Queues. Default: the one operation of that name.
	Routing map[string]Routing
}

func (d *Desk) ledger() *engine.Ledger { return engine.LedgerOf(d.Ledger) }

// A Scope narrows a search. An empty field matches everything.
type Scope struct{ Tenant, Operation string }

// Has reports whether a key is in the scope.
func (s Scope) Has(k dedupe.Key) bool {
	return (s.Operation == "" || k.Operation == s.Operation) && (s.Tenant == "" || k.Tenant == s.Tenant)
}

const defaultListLimit = 100

// A Filter selects records for [Desk.List].
type Filter struct {
	Scope

	State     store.State   // the zero value selects the attention list
	OlderThan time.Duration // the least time since the last claim
	Limit     int           // the most records to return; default 100
}

// List returns whole records, and whether there may be more. The attention list starts with the unknown outcomes.
//
// On DynamoDB the unknown state costs 8 index queries and the attention list 24, plus one read per record.
// Any other state scans the store.
func (d *Desk) List(ctx context.Context, f Filter) (found []store.Record, more bool, err error) {
	f.Limit = cmp.Or(max(f.Limit, 0), defaultListLimit)
	queries := []store.Query{{Attention: true, Unknown: true}}
	if f.State == store.StateAbsent {
		queries = append(queries, store.Query{Attention: true})
	} else if f.State != store.StateUnknown {
		return d.scan(ctx, f)
	}
	loaded := map[dedupe.Key]bool{}
	for _, q := range queries {
		waiting, err := decision.Listed(ctx, d.ledger(), q, f.Has)
		if err != nil {
			return nil, false, err
		}
		for _, listed := range slices.DeleteFunc(waiting, func(rec store.Record) bool { return loaded[rec.Key] }) {
			if len(found) == f.Limit {
				return found, true, nil
			}
			rec, err := d.Ledger.Load(ctx, listed.Key)
			if err != nil {
				return nil, false, err
			}
			loaded[rec.Key] = true
			if f.admits(rec, d.ledger().Now()) {
				found = append(found, rec)
			}
		}
	}
	return found, false, nil
}

// admits checks a loaded record, because the attention list may lag behind it.
func (f Filter) admits(rec store.Record, now time.Time) bool {
	old := f.OlderThan == 0 || now.Sub(rec.ClaimedAt) >= f.OlderThan
	return decision.OnList(rec, now) && old && (f.State == store.StateAbsent || rec.State == f.State)
}

func (d *Desk) scan(ctx context.Context, f Filter) (found []store.Record, more bool, err error) {
	q, now := store.Query{Whole: true, States: []store.State{f.State}}, d.ledger().Now()
	if f.OlderThan > 0 {
		q.ClaimedBefore = now.Add(-f.OlderThan)
	}
	for {
		page, err := d.ledger().List(ctx, q)
		if err != nil {
			return nil, false, err
		}
		for _, rec := range page.Records {
			if f.Has(rec.Key) && !d.ledger().Rules().ExpiredAt(rec, now) {
				found = append(found, rec)
			}
		}
		q.Page = page.Next
		if q.Page == "" || len(found) > f.Limit {
			return found[:min(len(found), f.Limit)], len(found) > f.Limit, nil
		}
	}
}
