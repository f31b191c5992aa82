package triage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/store"
)

// This file records the payments that a provider's statement proves. Each becomes an ordinary resolve decision.
//
// Unlike a search that found nothing, a final payment stays true when its record changes. Each record is therefore
// loaded and checked again just before it is written, so a retry or a lookup since the preview doesn't leave it
// unprotected.

// RecordByHandDocLink is the procedure for a payment that cannot be recorded from the statement alone.
const RecordByHandDocLink = "docs/reconciliation.md#record-a-payment-by-hand"

// A BookedStatus says what happens to a [BookedStep].
type BookedStatus string

// The statuses of a [BookedStep].
const (
	BookedPlanned   BookedStatus = "planned"
	BookedDecided   BookedStatus = "decided"
	BookedUnchanged BookedStatus = "unchanged" // The record already has the payment.
	BookedSkipped   BookedStatus = "skipped"
)

// A BookedStep is a step that a statement shows as paid, although its record didn't.
type BookedStep struct {
	Key              dedupe.Key
	Step, ProviderID string

	LineStatus, LineAmount string // what the statement shows, for the preview

	Status     BookedStatus
	SkipReason string // includes what to do
	Resumes    bool   // The handler has to continue after the step.
}

// Skip leaves the step to an operator.
func (b *BookedStep) Skip(reason string) { b.Status, b.SkipReason = BookedSkipped, reason }

// BookedSteps holds the steps of one statement. Only those that are [BookedPlanned] are read or written.
type BookedSteps struct {
	Steps []BookedStep
	// From and To bound the times at which the statement's requests were sent. A key that is reused after its record
	// has expired gets the same downstream keys, so a statement of another period proves nothing about a record.
	From, To time.Time
}

// Count returns the number of steps that have the status.
func (s BookedSteps) Count(status BookedStatus) (n int) {
	for _, b := range s.Steps {
		if b.Status == status {
			n++
		}
	}
	return n
}

func (s BookedSteps) planned() (steps []*BookedStep) {
	for i := range s.Steps {
		if s.Steps[i].Status == BookedPlanned {
			steps = append(steps, &s.Steps[i])
		}
	}
	return steps
}

// PlanBooked previews [Client.RecordBooked], using one read per step. It updates the steps' statuses, and returns the
// distinct warnings of their decisions.
func (c *Client) PlanBooked(ctx context.Context, s BookedSteps, opts RateAndProgressOptions) ([]string, error) {
	var mu sync.Mutex
	warnings := map[string]bool{}
	_, err := MapConcurrently(ctx, opts, s.planned(), func(b *BookedStep) (struct{}, error) {
		plan, _, err := c.planBookedStep(ctx, s, b)
		mu.Lock()
		defer mu.Unlock()
		warnings[plan.Warning] = true
		return struct{}{}, err
	})
	delete(warnings, "")
	return slices.Sorted(maps.Keys(warnings)), err
}

// RecordBooked resolves the planned steps in order, and updates their statuses, which are valid even after an error.
func (c *Client) RecordBooked(ctx context.Context, s BookedSteps, by Actor, opts RateAndProgressOptions) error {
	// A worker or a reconciler that is using a record usually releases it within moments.
	const passes, pause = 4, 2 * time.Second
	for pass := range passes {
		steps := s.planned()
		if len(steps) == 0 {
			break
		}
		if pass > 0 {
			opts.Progress = nil // These steps have been counted.
			backoff.Sleep(ctx, pause)
		}
		_, err := MapConcurrently(ctx, opts, steps, func(b *BookedStep) (struct{}, error) {
			return struct{}{}, c.recordBookedStep(ctx, s, b, by)
		})
		if err != nil {
			return err
		}
	}
	for _, b := range s.planned() {
		b.Skip(reasonAttemptRunning)
	}
	return nil
}

const reasonAttemptRunning = "an attempt may be running; stop the workers, wait for its lease to expire, " +
	"and run this command again with a new statement"

// recordBookedStep leaves b planned if its record is busy.
func (c *Client) recordBookedStep(ctx context.Context, s BookedSteps, b *BookedStep, by Actor) error {
	plan, dec, err := c.planBookedStep(ctx, s, b)
	if err != nil || plan.Revision == "" {
		return err
	}
	dec.By, dec.Revision = by, plan.Revision
	switch _, err = c.DecideAsPlanned(ctx, plan, dec); {
	case wasDecisionWritten(err):
		b.Status = BookedDecided
	case engine.IsAnyError(err, store.ErrConflict, dedupe.ErrNotAllowed):
		return nil
	}
	return err
}

// planBookedStep loads b's record and updates b. The plan is zero if nothing can be written now.
func (c *Client) planBookedStep(ctx context.Context, s BookedSteps, b *BookedStep) (DecisionPlan, Decision, error) {
	item, err := c.loadBulkItem(ctx, b.Key)
	if err != nil {
		return DecisionPlan{}, Decision{}, err
	}
	rec := item.record
	if step, ok := completedStep(rec, b.Step); ok && step.ProviderID == b.ProviderID {
		b.Status = BookedUnchanged
		return DecisionPlan{}, Decision{}, nil
	}
	if reason := cmp.Or(item.skipReason, s.skipReason(rec, b.Step)); reason != "" {
		b.Skip(reason)
		return DecisionPlan{}, Decision{}, nil
	}
	dec := Decision{Action: ActionResolve, ProviderID: b.ProviderID}
	b.Resumes = !isOnlyStepOfCall(rec, b.Step)
	if b.Resumes {
		dec.Step = b.Step
	}
	plan, err := c.planWithoutTimes(rec, dec)
	if err != nil && rec.State != store.StateInProgress {
		b.Skip(cmp.Or(errors.Unwrap(err), err).Error()) // The outer error only repeats the key.
	}
	return plan, dec, nil
}

// skipReason returns the reason why rec has no single safe decision for a payment of the step, or "" if it has one.
func (s BookedSteps) skipReason(rec store.Record, step string) string {
	const byHand = "; follow " + RecordByHandDocLink
	interrupted, _ := rec.InterruptedStep()
	_, completed := completedStep(rec, step)
	switch isCall := isOnlyStepOfCall(rec, step); {
	case rec.State == store.StateAbsent:
		return "the record has expired; don't send its message again"
	case completed:
		return "the step has just completed with another id, so it may be a duplicate; compare a new statement"
	// The customer may have been paid in another way, or the handler may have work left that will never run.
	case rec.Terminal() && (rec.State != store.StateFailed || !isCall):
		return "the operation has already ended" + byHand
	case !s.mayContainRequestOf(rec):
		return "the step did not run in the statement's period; check --from and --to"
	case rec.SuccessRejected:
		return "its " + rejectedSuccessFinding + "; see " + rules.RejectedSuccessDocLink
	case isCall, interrupted.Name == step:
		return ""
	case rec.State == store.StateInProgress:
		return "the record does not show the step yet; compare again, and if that doesn't help" + byHand[1:]
	}
	return "the record does not show the step as started, so a retry may pay again; stop the workers now" + byHand
}

func (s BookedSteps) mayContainRequestOf(rec store.Record) bool {
	interrupted, _ := rec.InterruptedStep()
	began := cmp.Or(interrupted.StartedAt, rec.CreatedAt)
	if rec.Retry.Restarts > 0 { // An operator's retry may have replaced the step's start time.
		began = rec.CreatedAt
	}
	endedBefore := rec.NextLookupAt(0).Before(s.From) && rec.EndedAt.Before(s.From)
	return began.Before(s.To) && !endedBefore
}

func isOnlyStepOfCall(rec store.Record, step string) bool {
	return rules.IsCall(&rec) && step == rec.Key.Operation
}

func completedStep(rec store.Record, name string) (store.Step, bool) {
	for _, step := range rec.Steps {
		if step.Name == name && step.State == store.StepCompleted {
			return step, true
		}
	}
	return store.Step{}, false
}
