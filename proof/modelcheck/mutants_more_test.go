package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/proof/modelcheck"
)

func ownerMutants() []mutant {
	return []mutant{
		{
			name: "Begin leaves no mark", breaks: modelcheck.Once, mode: dedupe.RerunUnlessBegun, psp: modelcheck.Plain,
			after: func(_ record, ev event, _ time.Time, d *dedupe.Decision) {
				if is[dedupe.Begin](ev) {
					d.Next.Marks = nil
				}
			},
		},
		{
			name: "Begin does not ask whose the record is", breaks: modelcheck.Once,
			mode: dedupe.RerunUnlessBegun, psp: modelcheck.Plain,
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if b, ok := (*ev).(dedupe.Begin); ok {
					b.Owner = rec.Owner
					*ev = b
				}
			},
		},
		{
			name: "a former owner may complete", breaks: modelcheck.OwnersOnly,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if c, ok := (*ev).(dedupe.Complete); ok {
					c.Owner = rec.Owner
					*ev = c
				}
			},
		},
		{
			name: "a plain error releases what was begun", breaks: modelcheck.Once,
			mode: dedupe.RerunUnlessBegun, psp: modelcheck.Plain,
			before: func(_ *rules, _ *record, ev *event, _ *time.Time) {
				if r, ok := (*ev).(dedupe.Release); ok {
					r.Cause = dedupe.CauseNotCommitted
					*ev = r
				}
			},
		},
		{
			name: "Permanent fails it whatever came before", breaks: modelcheck.NoFalseNothing,
			mode: dedupe.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Errors = 1 },
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if is[dedupe.Fail](*ev) {
					rec.MayHaveEffect = false
				}
			},
		},
		{
			name:   "a late completion is refused after a settlement",
			breaks: modelcheck.OwnerHeard, mode: dedupe.Reconcile, psp: modelcheck.Plain,
			with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			after: func(rec record, ev event, _ time.Time, d *dedupe.Decision) {
				if is[dedupe.Complete](ev) && rec.State == dedupe.StateReleased {
					*d = dedupe.Decision{Next: rec, Outcome: dedupe.OutcomeLost}
				}
			},
		},
		{
			name:   "a late doubt overwrites what was settled as completed",
			breaks: modelcheck.CompletedStays, mode: dedupe.Reconcile, psp: modelcheck.Plain,
			before: func(_ *rules, rec *record, ev *event, _ *time.Time) {
				if is[dedupe.Suspect](*ev) && rec.State == dedupe.StateCompleted {
					rec.State = dedupe.StateInProgress
				}
			},
		},
	}
}

func settlingMutants() []mutant {
	return []mutant{
		{
			name:   "a void leaves the generation, so that the key of the last attempt stays alive",
			breaks: modelcheck.Once, mode: dedupe.RerunUnlessBegun,
			psp: modelcheck.Voids, with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			before: func(_ *rules, _ *record, ev *event, _ *time.Time) {
				if t, ok := (*ev).(dedupe.Take); ok {
					t.Voids = false
					*ev = t
				}
			},
		},
		{
			name:   "the generation is raised with the answer, not before the question",
			breaks: modelcheck.Once, mode: dedupe.RerunUnlessBegun,
			psp: modelcheck.Voids, with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			after: func(rec record, ev event, _ time.Time, d *dedupe.Decision) {
				switch e := ev.(type) {
				case dedupe.Take:
					d.Next.Generation = rec.Generation
				case dedupe.Resolve:
					if d.Write && e.Voided {
						d.Next.Generation = rec.Generation + 1
					}
				}
			},
		},
		{
			name: "unknown forgets when the lease ended", breaks: modelcheck.Once,
			mode: dedupe.Reconcile, psp: modelcheck.Plain,
			with: func(w *modelcheck.World) { w.Pause = modelcheck.Short },
			after: func(_ record, _ event, now time.Time, d *dedupe.Decision) {
				if d.Write && d.Next.State == dedupe.StateUnknown {
					d.Next.LockedUntil, d.Next.OwnerWroteAt = time.Time{}, time.Time{}
				}
			},
		},
		{
			name: "a reconciler may say failed without a void", breaks: modelcheck.NoFalseNothing,
			mode: dedupe.Reconcile, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			after: func(rec record, ev event, now time.Time, d *dedupe.Decision) {
				if r, ok := ev.(dedupe.Resolve); ok && d.Write && r.To == dedupe.StateReleased && r.Operator == "" {
					d.Next.State, d.Next.AttentionAt = dedupe.StateFailed, time.Time{}
				}
			},
		},
		{
			name: "what was looked up leaves no doubt", breaks: modelcheck.NoFalseNothing,
			mode: dedupe.Reconcile, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Pause, w.Errors = modelcheck.Any, 1 },
			after: func(_ record, ev event, _ time.Time, d *dedupe.Decision) {
				if is[dedupe.Resolve](ev) {
					d.Next.MayHaveEffect = false
				}
			},
		},
		{
			name: "nobody takes what was abandoned", breaks: modelcheck.NoneStranded,
			mode: dedupe.Reconcile, psp: modelcheck.Plain,
			after: func(rec record, ev event, _ time.Time, d *dedupe.Decision) {
				if is[dedupe.Take](ev) && rec.State == dedupe.StateInProgress {
					*d = dedupe.Decision{Next: rec, Outcome: dedupe.OutcomeRefused}
				}
			},
		},
	}
}
