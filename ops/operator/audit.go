package operator

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// An Actor says who acts, and why.
type Actor struct{ Name, Reason string }

// ErrNoTrail means that the desk is read-only.
var ErrNoTrail = errors.New("a change needs an audit trail: set Desk.Trail")

var errNoReason = fmt.Errorf("%w: give a reason", ErrIncomplete)

// An UnauditedError means that a decision stands, but the entry with its outcome was not stored.
// The trail has the entry from before the decision.
type UnauditedError struct {
	Entry audit.Entry // the missing entry
	Err   error
}

// Error includes the entry as JSON, so that a log keeps it.
func (e *UnauditedError) Error() string {
	line, _ := json.Marshal(e.Entry) // An entry has only text, numbers and times.
	return fmt.Sprintf("the decision was made, but the audit trail did not store its outcome: %v; keep this entry: %s",
		e.Err, line)
}

// Unwrap returns the trail's error.
func (e *UnauditedError) Unwrap() error { return e.Err }

const (
	callTimeout = 10 * time.Second
	// These ID prefixes sort an announcement before its outcome if both have the same time.
	announcementID, outcomeID = "0", "1"
)

// Announce stores an audit entry that says what a person is about to do with rec. Do not act if it fails.
// It waits up to 10 s. [Desk.Decide] and [Batch.Redrive] call it themselves.
func (d *Desk) Announce(ctx context.Context, by Actor, event string, rec store.Record) error {
	switch {
	case d.Trail == nil:
		return ErrNoTrail
	case blank(by.Name):
		return fmt.Errorf("%w: say who decides", ErrIncomplete)
	}
	e := audit.EntryOf(dedupe.Observation{
		Key: rec.Key, Event: event, From: rec.State, To: rec.State, Operator: by.Name, Reason: by.Reason,
	})
	e.ID, e.Outcome = announcementID+rand.Text(), audit.OutcomeIntended
	// A dead letter can name any tenant, and the entry must still fit.
	e.Tenant = strings.ToValidUTF8(e.Tenant[:min(len(e.Tenant), store.MaxScopeLength)], "")
	if rec.Key.ID == "" {
		e.KeyHash, e.From, e.To = "", "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := d.Trail.Append(ctx, []audit.Entry{e}); err != nil {
		return fmt.Errorf("stopped before the change, because the audit trail did not store its entry: %w", err)
	}
	return nil
}

// write applies an announced decision and audits its outcome.
func (d *Desk) write(ctx context.Context, rec store.Record, dec Decision) (store.Record, error) {
	var unaudited error
	cfg := d.ledger().Config()
	cfg.Observe = func(ctx context.Context, o engine.Observation) {
		o.Reason = dec.By.Reason // The ledger has shortened it for the record.
		unaudited = d.auditOutcome(ctx, dedupe.Observation(o))
	}
	ledger, err := engine.New(d.ledger().Store(), cfg)
	if err != nil {
		return rec, err
	}
	ev := dec.event(rec)
	if e, ok := ev.(rules.Resolve); ok {
		rec, err = Resolve(ctx, (*dedupe.Ledger)(ledger), rec, e.Operator, e.Reason, e.To, e.Result)
	} else {
		o, _ := ev.(rules.Override)
		rec, err = Override(ctx, (*dedupe.Ledger)(ledger), rec, o)
	}
	return rec, cmp.Or(err, unaudited)
}

// auditOutcome keeps trying after the caller has gone, because the record is already written.
func (d *Desk) auditOutcome(ctx context.Context, o dedupe.Observation) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	e := audit.EntryOf(o)
	e.ID = outcomeID + rand.Text()
	for {
		err := d.Trail.Append(ctx, []audit.Entry{e})
		if err == nil {
			return nil
		}
		if errors.Is(err, audit.ErrRefused) || !retry.Sleep(ctx, time.Second) {
			return &UnauditedError{e, err}
		}
	}
}
