package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// treatAs returns a hook that, for events of type E, makes the rules treat a record in the given state as if it were
// in the other state.
func treatAs[E event](state, other store.State) func(*ruleSet, *record, *event, *time.Time) {
	return func(_ *ruleSet, rec *record, ev *event, _ *time.Time) {
		if is[E](*ev) && rec.State == state {
			rec.State = other
		}
	}
}

// completedMutants returns mutants that reopen a completed operation or erase data from a record.
func completedMutants() []mutant {
	return withDefaultMode([]mutant{
		{
			name: "allow-retry reopens a completed operation", breaks: modelcheck.CompletedStays,
			payout: &faults{OperatorActions: 1},
			before: treatAs[rules.OperatorOverride](store.StateCompleted, store.StateFailed),
		},
		{
			name: "terminate treats every completed record as imported", breaks: modelcheck.CompletedStays,
			payout: &faults{OperatorActions: 1},
			before: func(_ *ruleSet, rec *record, ev *event, _ *time.Time) { rec.Imported = is[rules.Resolve](*ev) },
		},
		{
			name: "allow-retry drops the fingerprint", breaks: modelcheck.NothingErased,
			payout: &faults{Errors: 1, OperatorActions: 1},
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.OperatorOverride](ev) && d.Write {
					d.Next.Fingerprint = ""
				}
			},
		},
		{
			name: "retrying terminated work drops its completed steps", breaks: modelcheck.NothingErased,
			payout: &faults{Errors: 1, OperatorActions: 2},
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.OperatorOverride](ev) && rec.State == store.StateTerminated {
					dropSteps(d, store.StepCompleted)
				}
			},
		},
	})
}

// terminatedMutants returns mutants that let a terminated operation run again or mark it as failed.
func terminatedMutants() []mutant {
	const terminated = store.StateTerminated
	return withDefaultMode([]mutant{
		{
			name: "a redelivery runs terminated work", breaks: modelcheck.TerminatedStays,
			payout: &faults{Errors: 1, OperatorActions: 1},
			before: treatAs[rules.Claim](terminated, store.StateRetryable),
		},
		{
			name: "a late step reopens terminated work", breaks: modelcheck.TerminatedStays,
			payout: &faults{OperatorActions: 1, Pause: modelcheck.AnyPause},
			before: treatAs[rules.ReleaseClaim](terminated, store.StateFailed),
		},
		{
			name: "a late MarkUnknown reopens terminated work", breaks: modelcheck.TerminatedStays,
			payout: &faults{BadRequests: 1, OperatorActions: 1, Pause: modelcheck.AnyPause},
			before: treatAs[rules.MarkUnknown](terminated, store.StateRetryable),
		},
		{
			name: "a paused owner begins a step of terminated work", breaks: modelcheck.TerminatedStays,
			payout: &faults{OperatorActions: 1}, before: treatAs[rules.StartStep](terminated, store.StateInProgress),
		},
		{
			name: "terminate marks the record as failed", breaks: modelcheck.NoOperatorFails,
			payout: &faults{OperatorActions: 1},
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				if d.Next.State == terminated {
					d.Next.State = store.StateFailed
				}
			},
		},
	})
}
