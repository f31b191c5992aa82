package decision

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

const (
	// CallTimeout limits each call of the audit trail or a broker.
	CallTimeout = 10 * time.Second
	// AnnouncementID and outcomeID are ID prefixes. They sort an announcement before its outcome at the same time.
	AnnouncementID, outcomeID = "0", "1"
)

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

// Write applies an announced decision, which is a [rules.Resolve] or a [rules.Override], and audits its outcome.
func Write(
	ctx context.Context, l *engine.Ledger, trail audit.Sink, rec store.Record, ev rules.Event, reason string,
) (store.Record, error) {
	var unaudited error
	cfg := l.Config()
	cfg.Observe = func(ctx context.Context, o engine.Observation) {
		o.Reason = reason // The ledger has shortened it for the record.
		e := audit.EntryOf(dedupe.Observation(o))
		noteAnswer(&e, rec, ev)
		unaudited = auditOutcome(ctx, trail, e)
	}
	ledger, err := engine.New(l.Store(), cfg)
	if err != nil {
		return rec, err
	}
	if e, ok := ev.(rules.Resolve); ok {
		rec, err = resolve(ctx, (*dedupe.Ledger)(ledger), rec, e)
	} else {
		o, _ := ev.(rules.Override)
		rec, err = Override(ctx, (*dedupe.Ledger)(ledger), rec, o)
	}
	return rec, cmp.Or(err, unaudited)
}

// auditOutcome keeps trying after the caller has gone, because the record is already written.
func auditOutcome(ctx context.Context, trail audit.Sink, e audit.Entry) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CallTimeout)
	defer cancel()
	e.ID = outcomeID + rand.Text()
	for {
		err := trail.Append(ctx, []audit.Entry{e})
		if err == nil {
			return nil
		}
		if errors.Is(err, audit.ErrRefused) || !retry.Sleep(ctx, time.Second) {
			return &UnauditedError{e, err}
		}
	}
}
