package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/proof/modelcheck"
)

type (
	rules  = dedupe.Rules
	record = dedupe.Record
	event  = dedupe.Event
)

func mutants() []mutant {
	return append(claimMutants(), append(ownerMutants(), settlingMutants()...)...)
}

func claimMutants() []mutant {
	return []mutant{
		{
			name: "a takeover does not wait for the margin", breaks: modelcheck.OneRuns,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.FastOnes = true },
			before: func(r *rules, rec *record, ev *event, _ *time.Time) {
				if is[dedupe.Claim](*ev) && rec.State == dedupe.StateInProgress {
					r.SkewMargin = 0
				}
			},
		},
		{
			name: "a claim runs what is unknown", breaks: modelcheck.Once,
			mode: dedupe.Reconcile, psp: modelcheck.Plain,
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if is[dedupe.Claim](*ev) && rec.State == dedupe.StateUnknown {
					rec.State = dedupe.StateReleased
				}
			},
		},
		{
			name: "what was begun is taken over", breaks: modelcheck.Once,
			mode: dedupe.RerunUnlessBegun, psp: modelcheck.Plain,
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if is[dedupe.Claim](*ev) {
					rec.Marks = nil
				}
			},
		},
		{
			name: "a record in progress expires", breaks: modelcheck.NoFalseNothing,
			mode: dedupe.Reconcile, psp: modelcheck.Plain,
			with: func(w *modelcheck.World) { w.Windows = 1 },
			after: func(_ record, ev event, now time.Time, d *dedupe.Decision) {
				if is[dedupe.Claim](ev) && d.Outcome == dedupe.OutcomeClaimed {
					d.Next.ExpiresAt = now.Add(8 * 24 * time.Hour).Truncate(time.Second)
				}
			},
		},
		{
			name:   "another request may use a key that was released",
			breaks: modelcheck.OneRequest, mode: dedupe.Rerun, psp: modelcheck.Recognises,
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if rec.State == dedupe.StateReleased {
					rec.Fingerprint = ""
				}
			},
		},
		{
			name: "the fence starts anew after a takeover", breaks: modelcheck.FenceRises,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			after: func(_ record, ev event, now time.Time, d *dedupe.Decision) {
				if is[dedupe.Claim](ev) && d.Next.Attempt > 1 {
					d.Next.Fence = now.UnixMilli()
				}
			},
		},
		{
			name: "an outcome expires without the margin", breaks: modelcheck.CompletedStays,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Windows, w.FastOnes = 1, true },
			before: func(r *rules, rec *record, ev *event, now *time.Time) {
				if is[dedupe.Claim](*ev) && rec.State == dedupe.StateCompleted {
					r.SkewMargin = 0
				}
			},
		},
		{
			name: "a takeover leaves no doubt", breaks: modelcheck.NoFalseNothing,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Errors = 1 },
			after: func(rec record, ev event, _ time.Time, d *dedupe.Decision) {
				if is[dedupe.Claim](ev) {
					d.Next.MayHaveEffect = rec.MayHaveEffect
				}
			},
		},
		{
			name: "what is exhausted is on no list", breaks: modelcheck.NoneStranded,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			after: func(_ record, _ event, _ time.Time, d *dedupe.Decision) {
				d.Next.NeedsAttention &^= dedupe.AttentionExhausted
			},
		},
	}
}
