package decision

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

var (
	// ErrNoTrail means that the desk is read-only.
	ErrNoTrail = errors.New("a change needs an audit trail: set Desk.Trail")
	// ErrIncomplete means that a required field is empty.
	ErrIncomplete = errors.New("the decision is incomplete")
	// ErrChanged means that the record is no longer the one that the person saw.
	ErrChanged = fmt.Errorf("%w: the record has changed since it was shown", store.ErrConflict)
)

// Announce stores an audit entry that says what a person is about to do with rec. Do not act if it fails.
// It waits up to 10 s.
func Announce(ctx context.Context, trail audit.Sink, name, reason, event string, rec store.Record) error {
	switch {
	case trail == nil:
		return ErrNoTrail
	case strings.TrimSpace(name) == "":
		return fmt.Errorf("%w: say who decides", ErrIncomplete)
	}
	e := audit.EntryOf(dedupe.Observation{
		Key: rec.Key, Event: event, From: rec.State, To: rec.State, Operator: name, Reason: reason,
	})
	e.ID, e.Outcome = AnnouncementID+rand.Text(), OutcomeIntended
	if step, ok := rec.Interrupted(); ok {
		e.Step = step.Step
	}
	// A dead letter can name any tenant, and the entry must still fit.
	e.Tenant = strings.ToValidUTF8(e.Tenant[:min(len(e.Tenant), store.MaxScopeLength)], "")
	if rec.Key.ID == "" || rec.Key.Operation == "" { // A dead letter may name no record.
		e.KeyHash, e.From, e.To = "", "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if err := trail.Append(ctx, []audit.Entry{e}); err != nil {
		return fmt.Errorf("stopped before the change, because the audit trail did not store its entry: %w", err)
	}
	return nil
}
