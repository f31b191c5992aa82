package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/audit"
	"github.com/claimonce/claimonce/dedupe"
)

// intended is the outcome of an entry that is written before a command acts.
const intended = "intended"

// A trail takes the entries of one run of the program.
type trail struct {
	*audit.Trail

	witness *witness
	where   string
	last    *last
}

// announce stores an entry before the command acts on rec. The zero Record stands for the whole table.
func (t *trail) announce(ctx context.Context, a *app, rec dedupe.Record) error {
	e := audit.Entry{
		// The leading 0 sorts this entry before the outcome's entry if both have the same time.
		ID: "0" + rand.Text(), Time: time.Now().UTC(), Event: t.witness.command, Outcome: intended,
		Operation: "table " + a.table, Operator: short(t.witness.by, 256), Reason: short(t.witness.reason, 1024),
	}
	if key := rec.Key; key != (dedupe.Key{}) {
		e.Tenant, e.Operation, e.KeyHash = key.Tenant, key.Operation, key.Hash()
		if len(e.Tenant) > dedupe.MaxScopeLength { // A dead letter can name any tenant.
			e.Tenant = short(e.Tenant, dedupe.MaxScopeLength)
		}
		e.From, e.To = rec.State.String(), rec.State.String()
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	if err := t.last.Append(ctx, []audit.Entry{e}); err != nil {
		return fmt.Errorf("stopped before the change: the audit trail (%s) did not take its entry: %w", t.where, err)
	}
	return nil
}

// end waits until all entries are stored. It prints any that the trail refused, since the decision stands.
func (t *trail) end(ctx context.Context, a *app) error {
	err := t.Close(context.WithoutCancel(ctx))
	if err == nil && t.Counts().Refused == 0 {
		return nil
	}
	fmt.Fprintln(a.err, "these audit entries were not kept; keep them yourself:")
	for _, e := range t.last.entries() {
		line, _ := json.Marshal(e) // texts, numbers and times
		fmt.Fprintln(a.err, string(line))
	}
	lost := fmt.Errorf("the decision was made, but the audit trail (%s) did not take its entry", t.where)
	return errors.Join(lost, err)
}

// last adds the caller to each entry, makes one call at a time, and remembers the entries that the sink refused last.
type last struct {
	audit.Sink

	caller string

	mu   sync.Mutex
	open []audit.Entry
}

// Append implements [audit.Sink].
func (l *last) Append(ctx context.Context, entries []audit.Entry) error {
	entries = slices.Clone(entries)
	for i := range entries {
		entries[i].Caller = l.caller
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.Sink.Append(ctx, entries)
	if l.open = nil; err != nil {
		l.open = append(l.open, entries...)
	}
	return err
}

func (l *last) entries() []audit.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open
}
