package operator

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// An Actor says who acts, and why.
type Actor struct{ Name, Reason string }

// ErrNoTrail means that the desk is read-only.
var ErrNoTrail = errors.New("a change needs an audit trail: set Desk.Trail")

var errNoReason = fmt.Errorf("%w: give a reason", ErrIncomplete)

// An UnauditedError means that a decision stands, but the entry with its outcome was not stored. The trail has the
// entry from before the decision. The field Entry is the missing [audit.Entry], and Err is the trail's error.
type UnauditedError = decision.UnauditedError

// Announce stores an audit entry that says what a person is about to do with rec. Do not act if it fails.
// It waits up to 10 s. [Desk.Decide] calls it by itself.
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
	e.ID, e.Outcome = decision.AnnouncementID+rand.Text(), audit.OutcomeIntended
	if step, ok := rec.Interrupted(); ok {
		e.Step = step.Step
	}
	// A dead letter can name any tenant, and the entry must still fit.
	e.Tenant = strings.ToValidUTF8(e.Tenant[:min(len(e.Tenant), store.MaxScopeLength)], "")
	if rec.Key.ID == "" {
		e.KeyHash, e.From, e.To = "", "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, decision.CallTimeout)
	defer cancel()
	if err := d.Trail.Append(ctx, []audit.Entry{e}); err != nil {
		return fmt.Errorf("stopped before the change, because the audit trail did not store its entry: %w", err)
	}
	return nil
}
