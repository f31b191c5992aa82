package modelcheck_test

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// completedStepMutants returns mutants that let a completed step run again or be reported as having had no effect.
func completedStepMutants() []mutant {
	return withDefaultMode([]mutant{
		{
			name: "a completed step is not stored", breaks: modelcheck.EffectAtMostOnce, payout: &faults{Errors: 1},
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) { dropSteps(d, store.StepCompleted) },
		},
		{
			name: "a new attempt drops completed steps", breaks: modelcheck.EffectAtMostOnce,
			payout: &faults{Errors: 1},
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) {
					dropSteps(d, store.StepCompleted)
				}
			},
		},
		{
			name: "Permanent fails a partially completed operation", breaks: modelcheck.NoFalseNothing,
			payout: &faults{Errors: 1},
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.FailPermanently](ev) && d.Write && d.Next.Partial() {
					d.Next.State = store.StateFailed
				}
			},
		},
		{
			name: "a partially completed record expires while it is retryable", breaks: modelcheck.EffectAtMostOnce,
			payout: &faults{Errors: 1, Windows: 1},
			after: func(_ record, _ event, now time.Time, d *rules.Decision) {
				if d.Write && d.Next.State == store.StateRetryable && d.Next.Partial() {
					d.Next.ExpiresAt = now.Add(8 * 24 * time.Hour)
				}
			},
		},
		{
			name: "a step that finished late is not stored", breaks: modelcheck.OwnerReportCounts,
			payout: &faults{Reconciliations: 1, Pause: modelcheck.AnyPause},
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.ReleaseClaim](ev) && rec.State == store.StateRetryable {
					*d = rules.Decision{Next: &rec, Outcome: outcome.Lost}
				}
			},
		},
		{
			name: "a new step begins before the finished ones are replayed", breaks: modelcheck.NoRename,
			payout: &faults{Errors: 1},
			before: func(_ *ruleSet, _ *record, ev *event, _ *time.Time) {
				if b, ok := (*ev).(rules.StartStep); ok {
					b.EndedSteps = []string{"reserve", "transfer", "release"}
					*ev = b
				}
			},
		},
	})
}

// stepMutants returns mutants that break the rules for declined steps and steps with an unknown outcome.
func stepMutants() []mutant {
	return withDefaultMode([]mutant{
		{
			name: "a decline is not stored", breaks: modelcheck.NoneStranded,
			payout: &faults{Errors: 1, BadRequests: 1, Reconciliations: 1},
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.StartStep](ev) {
					dropSteps(d, store.StepDeclined)
				}
			},
		},
		{
			name: "mode Rerun does not save a step before starting the next", breaks: modelcheck.PayoutIsConsistent,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys, payout: &faults{Errors: 1, Crashes: 1},
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.StartStep](ev) && d.Outcome != outcome.Lost {
					*d = rules.Decision{Next: &rec, Outcome: outcome.Applied}
				}
			},
		},
		{
			name: "mode Rerun does not record the first step of a payout", breaks: modelcheck.NoRename,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys, payout: &faults{Crashes: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.StartStep](*ev) && len(rec.Steps) == 0 {
					rec.Recovery.HandlerKind = store.HandlerPlain
				}
			},
		},
		{
			name: "a crash in a later step does not set UnknownEffect", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys, payout: &faults{Errors: 1, Crashes: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) && rec.Partial() {
					rec.Steps = without(rec.Steps, store.StepStarted)
				}
			},
		},
		{
			name: "a rejection after an unknown outcome counts as a decline", breaks: modelcheck.PayoutIsConsistent,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys, payout: &faults{Errors: 1, BadRequests: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if slices.ContainsFunc(outcomesOf(*ev), func(m store.Step) bool {
					return m.State == store.StepDeclined
				}) {
					rec.UnknownEffect = store.UnknownEffectNone
				}
			},
		},
		{
			name: "a step gets a new key after an unknown outcome", breaks: modelcheck.EffectAtMostOnce,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys, payout: &faults{Errors: 1, BadRequests: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if slices.ContainsFunc(outcomesOf(*ev), func(m store.Step) bool { return m.Epoch > 0 }) {
					rec.UnknownEffect = store.UnknownEffectNone
				}
			},
		},
		{
			name: "a new step begins while another is in doubt", breaks: modelcheck.NoRename,
			mode: store.Rerun, providerKind: modelcheck.HonorsKeys, payout: &faults{BadRequests: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
				if is[rules.StartStep](*ev) {
					rec.Steps = without(rec.Steps, store.StepUnknown)
				}
			},
		},
	})
}

// withDefaultMode applies defaults to mutants that don't set a mode: RerunUnlessStarted and a provider that ignores
// keys.
func withDefaultMode(all []mutant) []mutant {
	for i := range all {
		if all[i].mode == 0 {
			all[i].mode, all[i].providerKind = store.RerunUnlessStarted, modelcheck.IgnoresKeys
		}
	}
	return all
}

func without(stepRecords []store.Step, state store.StepState) []store.Step {
	return slices.DeleteFunc(slices.Clone(stepRecords), func(m store.Step) bool { return m.State == state })
}

func dropSteps(d *rules.Decision, state store.StepState) {
	if d.Write {
		d.Next.Steps = without(d.Next.Steps, state)
	}
}

// outcomesOf returns the step outcomes in ev if it is one of the events that can be the first to save a provider's
// rejection.
func outcomesOf(ev event) []store.Step {
	switch e := ev.(type) {
	case rules.RenewLease:
		return e.StepOutcomes
	case rules.StartStep:
		return e.StepOutcomes
	case rules.ReleaseClaim:
		return e.StepOutcomes
	default:
		return nil
	}
}
