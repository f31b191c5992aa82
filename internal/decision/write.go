package decision

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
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

const (
	// CallTimeout limits each call of the audit trail or a broker.
	CallTimeout = 10 * time.Second

	// These prefixes of IDs sort an announcement before its outcome, if both have the same time.
	announcementID = "0"
	outcomeID      = "1"
)

// Write applies an announced decision, which is a [rules.Resolve] or a [rules.Override], and audits its outcome.
// Call [Announce] first: no record may change without an entry that says who changed it.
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
		rec, err = resolve(ctx, engine.As[dedupe.Ledger](ledger), rec, e)
	} else {
		o, _ := ev.(rules.Override)
		rec, err = Override(ctx, engine.As[dedupe.Ledger](ledger), rec, o)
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
		if errors.Is(err, audit.ErrRejected) || !retry.Sleep(ctx, time.Second) {
			return &audit.UnauditedError{Entry: e, Err: err}
		}
	}
}

var (
	// ErrNoTrail means that the desk is read-only.
	ErrNoTrail = errors.New("a change needs an audit trail: set Desk.Trail")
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
		return errAnonymous
	}
	e := audit.EntryOf(dedupe.Observation{
		Key: rec.Key, Event: event, From: rec.State, To: rec.State, Operator: name, Reason: reason,
	})
	e.ID = announcementID + rand.Text()
	e.Outcome = OutcomeIntended
	if step, ok := rec.Interrupted(); ok {
		e.Step = step.Step
	}
	// A dead letter can name any tenant, and the entry must still fit.
	e.Tenant = strings.ToValidUTF8(e.Tenant[:min(len(e.Tenant), store.MaxScopeLength)], "")
	if rec.Key.ID == "" || rec.Key.Operation == "" { // A dead letter may name no record.
		e.KeyHash = ""
		e.From = ""
		e.To = ""
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if err := trail.Append(ctx, []audit.Entry{e}); err != nil {
		return fmt.Errorf("stopped before the change, because the audit trail did not store its entry: %w", err)
	}
	return nil
}

// OutcomeIntended is the Outcome of an audit entry that is stored before an operator acts.
const OutcomeIntended = "intended"

// The stored values of an audit entry's Answer. The comments of audit.Entry explain them.
const (
	AnswerFinished = "finished"
	AnswerNoEffect = "no_effect"
	AnswerDeclined = "declined"
)

// Revision names what a person sees of a record. A decision holds for as long as this value stays the same.
//
// Usually it is the record's own revision, which any write changes. But a worker rewrites a refused operation every
// few seconds, so no person could ever confirm a decision about it. Revision ignores those writes, because they say
// nothing new. An attempt that says more leaves a doubt or resets RefusedSince, and so does every decision.
func Revision(rec store.Record) string {
	if !onlyRefused(rec) {
		return rec.Revision
	}
	// The clock may start again at the same millisecond, so the steps and the count of overrides are facts too.
	facts := fmt.Appendln(nil, rec.Key.StoreID(), rec.RefusedSince.UnixMilli(), rec.MayHaveEffect, rec.ReplyEpoch)
	for _, mark := range rec.Marks {
		facts = fmt.Appendln(facts, mark.Step, mark.State)
	}
	return fmt.Sprintf("%.16x", sha256.Sum256(facts))
}

// onlyRefused is false for a record in doubt. Each of its attempts may be the one that takes effect, and would make the
// provider's answer to the person wrong.
func onlyRefused(rec store.Record) bool {
	return rec.State == store.StateRetryable && !rec.RefusedSince.IsZero() && !InDoubt(rec)
}

// CatchUp returns the record to write a decision on. That is seen, unless further refusals have rewritten it.
// After any other change it is seen too, so that the write fails.
func CatchUp(ctx context.Context, l *engine.Ledger, seen store.Record) (store.Record, error) {
	if !onlyRefused(seen) {
		return seen, nil
	}
	stored, err := l.Load(ctx, seen.Key)
	if err != nil || Revision(stored) != Revision(seen) {
		return seen, err
	}
	return stored, nil
}
