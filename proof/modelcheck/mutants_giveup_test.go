package modelcheck_test

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

func givesUp(ev event) bool {
	release, ok := ev.(rules.Release)
	return ok && release.GivesUp
}

// giveUpMutants break the rule that a handler cannot give up after a possible effect.
func giveUpMutants() []mutant {
	return plainPayouts([]mutant{
		{
			name: "a handler gives up although an earlier attempt is in doubt", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, psp: modelcheck.Recognises,
			with: func(w *modelcheck.World) { w.Errors = 1 },
			before: func(_ *limits, rec *record, ev *event, _ *time.Time) {
				if givesUp(*ev) {
					rec.MayHaveEffect = false
				}
			},
		},
		{
			name: "a handler gives up after its own timeout", breaks: modelcheck.NoFalseNothing,
			mode: store.Rerun, psp: modelcheck.Recognises,
			after: func(rec record, ev event, _ time.Time, d *rules.Decision) {
				if givesUp(ev) && d.Write && !rec.MayHaveEffect {
					d.Next.State = store.StateFailed
				}
			},
		},
		{
			name: "a handler gives up a half-done operation", breaks: modelcheck.NoFalseNothing,
			payout: &faults{Errors: 1},
			after: func(_ record, ev event, _ time.Time, d *rules.Decision) {
				if givesUp(ev) && d.Write && d.Next.HalfDone() {
					d.Next.State = store.StateFailed
				}
			},
		},
	})
}
