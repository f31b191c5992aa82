package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

// answerMutants break the rules for what reconcilers and people do to a payout.
func answerMutants() []mutant {
	return plainPayouts(append(happenedMutants("a reconciler", faults{BadRequests: 1, Takes: 1}),
		append(happenedMutants("a person", faults{BadRequests: 1, People: 1}), halfDoneMutants()...)...))
}

// happenedMutants break the answer that the interrupted step happened.
func happenedMutants(who string, f faults) []mutant {
	answers := func(change func(*rules.Resolve)) func(*limits, *record, *event, *time.Time) {
		return func(_ *limits, _ *record, ev *event, _ *time.Time) {
			if r, ok := (*ev).(rules.Resolve); ok && r.Happened {
				change(&r)
				*ev = r
			}
		}
	}
	return []mutant{
		{
			name: who + " finds a step, but does not finish it", breaks: modelcheck.Once, payout: &f,
			before: answers(func(r *rules.Resolve) { r.Happened = false }),
		},
		{
			name: who + " finds a step, and skips the later ones", breaks: modelcheck.Whole, payout: &f,
			before: answers(func(r *rules.Resolve) {
				r.Happened, r.To, r.Operator = false, store.StateCompleted, "ann" // The rules refuse a reconciler.
			}),
		},
		{
			name: who + " finds a step, but gives no attempt back", breaks: modelcheck.NoneStranded, payout: &f,
			with: func(w *modelcheck.World) { w.Attempts = 1 },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Resolve](ev) {
					d.Next.Attempt = rec.Attempt
				}
			},
		},
	}
}

func halfDoneMutants() []mutant {
	overrides := func(action rules.Action) func(*limits, *record, *event, *time.Time) {
		return func(_ *limits, rec *record, ev *event, _ *time.Time) {
			if o, ok := (*ev).(rules.Override); ok && o.Action == action {
				rec.Marks = without(rec.Marks, store.StepFinished)
			}
		}
	}
	return []mutant{
		{
			name: "a person's allow-retry drops finished steps", breaks: modelcheck.Once,
			payout: &faults{Errors: 1, People: 1}, before: overrides(rules.ActionAllowRetry),
		},
		{
			name: "a person may forget a half-done operation", breaks: modelcheck.Once,
			payout: &faults{Errors: 1, People: 1}, before: overrides(rules.ActionForget),
		},
		{
			name: "a person's failure drops finished steps", breaks: modelcheck.NoFalseNothing,
			payout: &faults{Errors: 1, People: 1},
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				if d.Next.State == store.StateFailed {
					dropMarks(d, store.StepFinished)
				}
			},
		},
		{
			name: "a reconciler may fail a half-done operation", breaks: modelcheck.NoFalseNothing,
			mode: store.RerunUnlessBegun, psp: modelcheck.Voids, payout: &faults{BadRequests: 1, Takes: 1},
			before: func(_ *limits, _ *record, ev *event, _ *time.Time) {
				if r, ok := (*ev).(rules.Resolve); ok && r.To == store.StateFailed {
					r.Operator = "ann"
					*ev = r
				}
			},
		},
	}
}
