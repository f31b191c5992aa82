package modelcheck_test

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

type (
	limits = rules.Rules
	record = store.Record
	event  = rules.Event
)

func mutants() []mutant {
	return slices.Concat(claimMutants(), ownerMutants(), settlingMutants(),
		finishedMutants(), stepMutants(), answerMutants(), giveUpMutants())
}

func claimMutants() []mutant {
	return []mutant{
		{
			name: "a takeover does not wait for the margin", breaks: modelcheck.OneRuns,
			mode: store.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.FastOnes = true },
			before: func(r *limits, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) && rec.State == store.StateInProgress {
					r.SkewMargin = 0
				}
			},
		},
		{
			name: "a claim runs what is unknown", breaks: modelcheck.Once,
			mode: store.Reconcile, psp: modelcheck.Plain,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) && rec.State == store.StateUnknown {
					rec.State = store.StateRetryable
				}
			},
		},
		{
			name: "what was begun is taken over", breaks: modelcheck.Once,
			mode: store.RerunUnlessBegun, psp: modelcheck.Plain,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if is[rules.Claim](*ev) {
					rec.Marks = nil
				}
			},
		},
		{
			name: "a record in progress expires", breaks: modelcheck.NoFalseNothing,
			mode: store.Reconcile, psp: modelcheck.Plain,
			with: func(w *modelcheck.World) { w.Windows = 1 },
			after: func(_ record, ev event, now time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) && d.Outcome == rules.OutcomeClaimed {
					d.Next.ExpiresAt = now.Add(8 * 24 * time.Hour).Truncate(time.Second)
				}
			},
		},
		{
			name:   "another request may use a retryable key",
			breaks: modelcheck.OneRequest, mode: store.Rerun, psp: modelcheck.Recognises,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if rec.State == store.StateRetryable {
					rec.Fingerprint = ""
				}
			},
		},
		{
			name: "the fence starts anew after a takeover", breaks: modelcheck.FenceRises,
			mode: store.Rerun, psp: modelcheck.Recognises,
			after: func(_ record, ev event, now time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) && d.Next.Attempt > 1 {
					d.Next.Fence = now.UnixMilli()
				}
			},
		},
		{
			name: "an outcome expires without the margin", breaks: modelcheck.CompletedStays,
			mode: store.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Windows, w.FastOnes = 1, true },
			before: func(r *limits, rec *record, ev *event, now *time.Time) {
				if is[rules.Claim](*ev) && rec.State == store.StateCompleted {
					r.SkewMargin = 0
				}
			},
		},
		{
			name: "a takeover leaves no doubt", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Errors = 1 },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Claim](ev) {
					d.Next.MayHaveEffect = rec.MayHaveEffect
				}
			},
		},
		{
			name: "what is exhausted is on no list", breaks: modelcheck.NoneStranded,
			mode: store.Rerun, psp: modelcheck.Recognises,
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				d.Next.NeedsAttention &^= store.AttentionExhausted
			},
		},
	}
}
