package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

func resolveMutants() []mutant {
	return []mutant{
		{
			name:   "a void does not increment the generation, so the last attempt's key stays valid",
			breaks: modelcheck.EffectAtMostOnce, mode: store.RerunUnlessStarted,
			providerKind: modelcheck.VoidsKeys, with: func(w *modelcheck.Scenario) { w.Pause = modelcheck.AnyPause },
			before: func(_ *ruleSet, _ *record, ev *event, _ *time.Time) {
				if t, ok := (*ev).(rules.BeginReconcile); ok {
					t.VoidsKeys = false
					*ev = t
				}
			},
		},
		{
			name:   "a second void keeps the generation, although an attempt has run since the first",
			breaks: modelcheck.EffectAtMostOnce, mode: store.RerunUnlessStarted, providerKind: modelcheck.VoidsKeys,
			payout: &faults{BadRequests: 2, Reconciliations: 2, Pause: modelcheck.AnyPause},
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				d.Next.Downstream.VoidGeneration = min(d.Next.Downstream.VoidGeneration, 1)
			},
		},
		{
			name:   "the generation is raised with the resolution, not before the lookup",
			breaks: modelcheck.EffectAtMostOnce, mode: store.RerunUnlessStarted,
			providerKind: modelcheck.VoidsKeys, with: func(w *modelcheck.Scenario) { w.Pause = modelcheck.AnyPause },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				switch e := ev.(type) {
				case rules.BeginReconcile:
					d.Next.Downstream.VoidGeneration = rec.Downstream.VoidGeneration
				case rules.Resolve:
					if d.Write && e.Voided {
						d.Next.Downstream.VoidGeneration = rec.Downstream.VoidGeneration + 1
					}
				}
			},
		},
		{
			name: "marking a record unknown clears its lease expiry", breaks: modelcheck.EffectAtMostOnce,
			mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
			with: func(w *modelcheck.Scenario) { w.Pause = modelcheck.ShortPause },
			after: func(_ record, _ event, now time.Time, d *rules.Decision) {
				if d.Write && d.Next.State == store.StateUnknown {
					d.Next.Lease.LockedUntil, d.Next.Lease.HeartbeatAt = time.Time{}, time.Time{}
				}
			},
		},
		{
			name: "a reconciler fails an operation without voiding its keys", breaks: modelcheck.NoFalseNothing,
			mode: store.NoRerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.Pause = modelcheck.AnyPause },
			after: func(rec record, ev event, now time.Time, d *rules.Decision) {
				if r, ok := ev.(rules.Resolve); ok && d.Write && r.To == store.StateRetryable && r.Operator == "" {
					d.Next.State, d.Next.Attention.At = store.StateFailed, time.Time{}
				}
			},
		},
		{
			name: "a resolution clears UnknownEffect", breaks: modelcheck.NoFalseNothing,
			mode: store.NoRerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.Pause, w.Errors = modelcheck.AnyPause, 1 },
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Resolve](ev) {
					d.Next.UnknownEffect = store.UnknownEffectNone
				}
			},
		},
		{
			name: "a reconciler cannot lock an abandoned record", breaks: modelcheck.NoneStranded,
			mode: store.NoRerun, providerKind: modelcheck.IgnoresKeys,
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.BeginReconcile](ev) && rec.State == store.StateInProgress {
					*d = rules.Decision{Next: &rec, Outcome: outcome.NotAllowed}
				}
			},
		},
	}
}

// lookupMutants returns mutants that break the rules for how reconcilers and operators resolve a payout.
func lookupMutants() []mutant {
	return withDefaultMode(append(happenedMutants("a reconciler", faults{BadRequests: 1, Reconciliations: 1}),
		append(happenedMutants("an operator", faults{BadRequests: 1, OperatorActions: 1}), partialMutants()...)...))
}

// happenedMutants returns mutants that mishandle a confirmation that the interrupted step took effect.
func happenedMutants(who string, f faults) []mutant {
	resolutions := func(change func(*rules.Resolve)) func(*ruleSet, *record, *event, *time.Time) {
		return func(_ *ruleSet, _ *record, ev *event, _ *time.Time) {
			if r, ok := (*ev).(rules.Resolve); ok && r.StepTookEffect {
				change(&r)
				*ev = r
			}
		}
	}
	return []mutant{
		{
			name: who + " finds a step but does not record it", breaks: modelcheck.EffectAtMostOnce, payout: &f,
			before: resolutions(func(r *rules.Resolve) { r.StepTookEffect = false }),
		},
		{
			name: who + " finds a step and skips the later ones", breaks: modelcheck.PayoutIsConsistent, payout: &f,
			before: resolutions(func(r *rules.Resolve) {
				// Pose as an operator, because the rules would reject this resolution from a reconciler.
				r.StepTookEffect, r.To, r.Operator = false, store.StateCompleted, "ann"
			}),
		},
		{
			name: who + " finds a step but allows no further attempt", breaks: modelcheck.NoneStranded, payout: &f,
			with: func(w *modelcheck.Scenario) { w.Attempts = 1 },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Resolve](ev) {
					d.Next.Retry.Attempt = rec.Retry.Attempt
				}
			},
		},
	}
}

func partialMutants() []mutant {
	return []mutant{
		{
			name: "an operator's allow-retry drops completed steps", breaks: modelcheck.EffectAtMostOnce,
			payout: &faults{Errors: 1, OperatorActions: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.OperatorOverride](*ev) {
					rec.Steps = without(rec.Steps, store.StepCompleted)
				}
			},
		},
		{
			name: "terminate drops completed steps", breaks: modelcheck.NoFalseNothing,
			payout: &faults{Errors: 1, OperatorActions: 1},
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				if d.Next.State == store.StateTerminated {
					dropSteps(d, store.StepCompleted)
				}
			},
		},
		{
			name: "a reconciler may fail a partially completed operation", breaks: modelcheck.NoFalseNothing,
			mode: store.RerunUnlessStarted, providerKind: modelcheck.VoidsKeys,
			payout: &faults{BadRequests: 1, Reconciliations: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if r, ok := (*ev).(rules.Resolve); ok && r.To == store.StateFailed {
					rec.Steps = without(rec.Steps, store.StepCompleted)
				}
			},
		},
	}
}

func givesUp(ev event) bool {
	release, ok := ev.(rules.ReleaseClaim)
	return ok && release.GivesUp
}

// giveUpMutants returns mutants that let a handler give up even though the operation may have had an effect.
func giveUpMutants() []mutant {
	return withDefaultMode([]mutant{
		{
			name: "a handler gives up although an earlier attempt is in doubt", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			with: func(w *modelcheck.Scenario) { w.Errors = 1 },
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if givesUp(*ev) {
					rec.UnknownEffect = store.UnknownEffectNone
				}
			},
		},
		{
			name: "a handler gives up after its own timeout", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys,
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if givesUp(ev) && d.Write && !rec.MayHaveUnrecordedEffect() {
					d.Next.State = store.StateFailed
				}
			},
		},
		{
			name: "a handler gives up on a partially completed operation", breaks: modelcheck.NoFalseNothing,
			payout: &faults{Errors: 1},
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if givesUp(ev) && d.Write && d.Next.Partial() {
					d.Next.State = store.StateFailed
				}
			},
		},
	})
}

func unclearResultMutants() []mutant {
	return []mutant{{
		name: "a reconciler looks up an unclear result", breaks: modelcheck.UnclearNeedsOperator,
		mode: store.RerunUnlessStarted, providerKind: modelcheck.IgnoresKeys,
		before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
			if is[rules.BeginReconcile](*ev) && rec.ReasonCode == store.ReasonUnclearResult {
				rec.ReasonCode = ""
			}
		},
	}, {
		name: "an unclear result is dropped if the outcome is already unknown", breaks: modelcheck.UnclearNeedsOperator,
		mode: store.RerunUnlessStarted, providerKind: modelcheck.IgnoresKeys,
		before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
			if e, ok := (*ev).(rules.MarkUnknown); ok && rec.State == store.StateUnknown {
				e.UnclearResult = false
				*ev = e
			}
		},
	}}
}
