package modelcheck_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// A mutant is a variant of Apply with one deliberate bug, injected by modifying Apply's arguments or its result.
type mutant struct {
	name         string
	breaks       modelcheck.Invariant
	mode         store.RecoveryMode
	providerKind modelcheck.ProviderKind
	with         func(*modelcheck.Scenario) // optionally adjusts the scenario
	payout       *faults                    // if set, replaces the default scenario with a payout with these faults
	before       func(r *rules.Rules, rec *store.Record, ev *rules.Event, now *time.Time)
	after        func(rec store.Record, ev rules.Event, now time.Time, d *rules.Decision)
}

func (m mutant) step(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
	given := rec
	if m.before != nil {
		m.before(&r, &given, &ev, &now)
	}
	d := r.Apply(&given, ev, now)
	if !d.Write {
		d.Next = &rec
	}
	if m.after != nil {
		m.after(rec, ev, now, &d)
	}
	return d
}

func (m mutant) scenario() modelcheck.Scenario {
	w := small(m.mode, m.providerKind)
	if m.payout != nil {
		w = payout(1, 3, *m.payout)
		w.Mode, w.Provider = m.mode, m.providerKind
	}
	if m.with != nil {
		m.with(&w)
	}
	return w
}

// TestMutantsAreCaught breaks one rule at a time and expects a counterexample. To confirm that the mutation is the
// cause, it also checks that the real Apply does not violate the same invariant in a search that is two moves deeper.
func TestMutantsAreCaught(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	all := mutants()
	t.Cleanup(func() {
		if !t.Failed() {
			basetest.AddSummaryTable(t, fmt.Sprintf("%11d  mutants of Apply, all caught\n", len(all)))
		}
	})
	for _, m := range all {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			w := m.scenario()
			story, steps := modelcheck.Counterexample(w, m.step, m.breaks)
			if story == "" {
				t.Fatalf("the mutant was not caught; want a violation of: %v", m.breaks)
			}
			t.Logf("%s\n%s", m.name, story)
			w.Steps = steps + 2
			if both := modelcheck.Search(w, modelcheck.ApplyProductionRules,
				m.breaks).AllViolations() & m.breaks; both != 0 {
				t.Errorf("the real Apply also violates the invariant: %v", both)
			}
		})
	}
}

func is[E rules.Event](ev rules.Event) bool {
	_, ok := ev.(E)
	return ok
}

type (
	ruleSet = rules.Rules
	record  = store.Record
	event   = rules.Event
)

func mutants() []mutant {
	return slices.Concat(claimMutants(), callMutants(), ownerMutants(), resolveMutants(),
		completedStepMutants(), stepMutants(), lookupMutants(), giveUpMutants(), completedMutants(),
		terminatedMutants(), unclearResultMutants())
}

// callMutants returns mutants that break the rules that rely on the step record of a Call.
func callMutants() []mutant {
	return []mutant{{
		name: "under AtMostOnce, a Call runs again although its step has started", breaks: modelcheck.EffectAtMostOnce,
		mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
		with: func(w *modelcheck.Scenario) { w.Call = true },
		before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
			if is[rules.Claim](*ev) && rec.State == store.StateInProgress {
				rec.Steps = nil
			}
		},
	}, {
		name: "a renewal erases the step record of a claim", breaks: modelcheck.EffectAtMostOnce,
		mode: store.RerunUnlessStarted, providerKind: modelcheck.IgnoresKeys,
		after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
			const unconfirmed = 1 // This epoch marks a step record as written by a claim, not by StartStep.
			switch {
			case !d.Write || len(d.Next.Steps) == 0:
			case is[rules.Claim](ev) && rec.State == store.StateAbsent:
				d.Next.Steps[0].Epoch = unconfirmed
			case is[rules.StartStep](ev):
				d.Next.Steps[0].Epoch = 0
			case is[rules.RenewLease](ev) && d.Next.Steps[0].Epoch == unconfirmed:
				d.Next.Steps = nil
			}
		},
	}}
}

func claimMutants() []mutant {
	return []mutant{
		{
			name: "a takeover does not allow for clock skew", breaks: modelcheck.OneLeaseHolder,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.FastClocks = true },
			before: func(r *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) && rec.State == store.StateInProgress {
					r.MaxClockSkew = 0
				}
			},
		},
		{
			name: "a claim reruns an operation with an unknown outcome", breaks: modelcheck.EffectAtMostOnce,
			mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) && rec.State == store.StateUnknown {
					rec.State = store.StateRetryable
				}
			},
		},
		{
			name: "a takeover ignores a started step", breaks: modelcheck.EffectAtMostOnce,
			mode: store.RerunUnlessStarted, providerKind: modelcheck.IgnoresKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) {
					rec.Steps = nil
				}
			},
		},
		{
			name: "a record in progress expires", breaks: modelcheck.NoFalseNothing,
			mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
			with: func(w *modelcheck.Scenario) { w.Windows = 1 },
			after: func(_ record, ev event, now time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) && d.Outcome == outcome.Claimed {
					d.Next.ExpiresAt = now.Add(8 * 24 * time.Hour).Truncate(time.Second)
				}
			},
		},
		{
			name:   "a different request can reuse a retryable key",
			breaks: modelcheck.OneRequest, mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if rec.State == store.StateRetryable {
					rec.Imported = true
				}
			},
		},
		{
			name: "the fencing token is reset after a takeover", breaks: modelcheck.FenceRises,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			after: func(_ record, ev event, now time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) && d.Next.Retry.Attempt > 1 {
					d.Next.Lease.Fence = now.UnixMilli()
				}
			},
		},
		{
			name: "a completed record expires without allowing for clock skew", breaks: modelcheck.CompletedStays,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.Windows, w.FastClocks = 1, true },
			before: func(r *ruleSet, rec *record, ev *event, now *time.Time) {
				if is[rules.Claim](*ev) && rec.State == store.StateCompleted {
					r.MaxClockSkew = 0
				}
			},
		},
		{
			name: "a takeover does not set UnknownEffect", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.Errors = 1 },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) {
					d.Next.UnknownEffect = rec.UnknownEffect
				}
			},
		},
		{
			name: "an exhausted record is not flagged for attention", breaks: modelcheck.NoneStranded,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				d.Next.Attention.Reasons &^= store.AttentionExhausted
			},
		},
	}
}

func ownerMutants() []mutant {
	return []mutant{
		{
			name: "StartStep does not record the step", breaks: modelcheck.EffectAtMostOnce,
			mode:         store.RerunUnlessStarted,
			providerKind: modelcheck.IgnoresKeys,
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.StartStep](ev) {
					d.Next.Steps = nil
				}
			},
		},
		{
			name: "StartStep does not check ownership", breaks: modelcheck.EffectAtMostOnce,
			mode: store.RerunUnlessStarted, providerKind: modelcheck.IgnoresKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if b, ok := (*ev).(rules.StartStep); ok {
					b.Owner = rec.Lease.Owner
					*ev = b
				}
			},
		},
		{
			name: "a former owner can complete the operation", breaks: modelcheck.OwnersOnly,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if c, ok := (*ev).(rules.Complete); ok {
					c.Owner = rec.Lease.Owner
					*ev = c
				}
			},
		},
		{
			name: "a plain error allows a retry of a started step", breaks: modelcheck.EffectAtMostOnce,
			mode: store.RerunUnlessStarted, providerKind: modelcheck.IgnoresKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if r, ok := (*ev).(rules.ReleaseClaim); ok {
					r.StepOutcomes, rec.Steps = nil, nil
					*ev = r
				}
			},
		},
		{
			name: "Permanent fails an operation despite an earlier unknown outcome", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.Errors = 1 },
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.FailPermanently](*ev) {
					rec.UnknownEffect = store.UnknownEffectNone
				}
			},
		},
		{
			name:   "a late completion is rejected after the record was resolved",
			breaks: modelcheck.OwnerReportCounts, mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
			with: func(w *modelcheck.Scenario) { w.Pause = modelcheck.AnyPause },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Complete](ev) && rec.State == store.StateRetryable {
					*d = rules.Decision{Next: &rec, Outcome: outcome.Lost}
				}
			},
		},
		{
			name:   "a late MarkUnknown overwrites a record that was resolved as completed",
			breaks: modelcheck.CompletedStays, mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.MarkUnknown](*ev) && rec.State == store.StateCompleted {
					rec.State = store.StateInProgress
				}
			},
		},
	}
}
