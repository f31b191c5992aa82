package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

func ownerMutants() []mutant {
	return []mutant{
		{
			name: "Begin leaves no mark", breaks: modelcheck.Once, mode: store.RerunUnlessBegun, psp: modelcheck.Plain,
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Begin](ev) {
					d.Next.Marks = nil
				}
			},
		},
		{
			name: "Begin does not ask whose the record is", breaks: modelcheck.Once,
			mode: store.RerunUnlessBegun, psp: modelcheck.Plain,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if b, ok := (*ev).(rules.Begin); ok {
					b.Owner = rec.Owner
					*ev = b
				}
			},
		},
		{
			name: "a former owner may complete", breaks: modelcheck.OwnersOnly,
			mode: store.Rerun, psp: modelcheck.Recognises,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if c, ok := (*ev).(rules.Complete); ok {
					c.Owner = rec.Owner
					*ev = c
				}
			},
		},
		{
			name: "a plain error releases what was begun", breaks: modelcheck.Once,
			mode: store.RerunUnlessBegun, psp: modelcheck.Plain,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if r, ok := (*ev).(rules.Release); ok {
					r.Ends, rec.Marks = nil, nil
					*ev = r
				}
			},
		},
		{
			name: "Permanent fails it whatever came before", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Errors = 1 },
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if is[rules.Fail](*ev) {
					rec.MayHaveEffect = false
				}
			},
		},
		{
			name:   "a late completion is refused after a settlement",
			breaks: modelcheck.OwnerHeard, mode: store.Reconcile, psp: modelcheck.Plain,
			with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Complete](ev) && rec.State == store.StateRetryable {
					*d = rules.Decision{Next: &rec, Outcome: rules.OutcomeLost}
				}
			},
		},
		{
			name:   "a late doubt overwrites what was settled as completed",
			breaks: modelcheck.CompletedStays, mode: store.Reconcile, psp: modelcheck.Plain,
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if is[rules.Suspect](*ev) && rec.State == store.StateCompleted {
					rec.State = store.StateInProgress
				}
			},
		},
	}
}

func settlingMutants() []mutant {
	return []mutant{
		{
			name:   "a void leaves the generation, so that the key of the last attempt stays alive",
			breaks: modelcheck.Once, mode: store.RerunUnlessBegun,
			psp: modelcheck.Voids, with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			before: func(_ *limits, _ *record, ev *event, _ *time.Time) {
				if t, ok := (*ev).(rules.Take); ok {
					t.Voids = false
					*ev = t
				}
			},
		},
		{
			name:   "a second void keeps the generation, although an attempt has run since the first",
			breaks: modelcheck.Once, mode: store.RerunUnlessBegun, psp: modelcheck.Voids,
			payout: &faults{BadRequests: 2, Takes: 2, Pause: modelcheck.Any},
			after: func(_ record, _ event, _ time.Time, d *rules.Decision) {
				d.Next.Generation = min(d.Next.Generation, 1)
			},
		},
		{
			name:   "the generation is raised with the answer, not before the question",
			breaks: modelcheck.Once, mode: store.RerunUnlessBegun,
			psp: modelcheck.Voids, with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				switch e := ev.(type) {
				case rules.Take:
					d.Next.Generation = rec.Generation
				case rules.Resolve:
					if d.Write && e.Voided {
						d.Next.Generation = rec.Generation + 1
					}
				}
			},
		},
		{
			name: "unknown forgets when the lease ended", breaks: modelcheck.Once,
			mode: store.Reconcile, psp: modelcheck.Plain,
			with: func(w *modelcheck.World) { w.Pause = modelcheck.Short },
			after: func(_ record, _ event, now time.Time, d *rules.Decision) {
				if d.Write && d.Next.State == store.StateUnknown {
					d.Next.LockedUntil, d.Next.OwnerWroteAt = time.Time{}, time.Time{}
				}
			},
		},
		{
			name: "a reconciler may say failed without a void", breaks: modelcheck.NoFalseNothing,
			mode: store.Reconcile, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Pause = modelcheck.Any },
			after: func(rec record, ev event, now time.Time, d *rules.Decision) {
				if r, ok := ev.(rules.Resolve); ok && d.Write && r.To == store.StateRetryable && r.Operator == "" {
					d.Next.State, d.Next.AttentionAt = store.StateFailed, time.Time{}
				}
			},
		},
		{
			name: "what was looked up leaves no doubt", breaks: modelcheck.NoFalseNothing,
			mode: store.Reconcile, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Pause, w.Errors = modelcheck.Any, 1 },
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Resolve](ev) {
					d.Next.MayHaveEffect = false
				}
			},
		},
		{
			name: "nobody takes what was abandoned", breaks: modelcheck.NoneStranded,
			mode: store.Reconcile, psp: modelcheck.Plain,
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if is[rules.Take](ev) && rec.State == store.StateInProgress {
					*d = rules.Decision{Next: &rec, Outcome: rules.OutcomeRefused}
				}
			},
		},
	}
}
