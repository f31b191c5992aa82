package versions_test

import (
	"github.com/claimonce/claimonce/internal/rules"
	model "github.com/claimonce/claimonce/proof/modelcheck/versions"
	"github.com/claimonce/claimonce/store"
)

// giveUpMutants break the rule that a handler cannot give up after a possible effect.
func giveUpMutants() []mutant {
	job := among(version(model.AtLeastOnce, model.Job))
	return []mutant{
		{
			name: "a Job gives up after an attempt in doubt", breaks: model.NoticeIsTrue, world: job,
			step: before(func(rec *store.Record, e *rules.Release) {
				rec.MayHaveEffect = rec.MayHaveEffect && !e.GivesUp
			}),
		},
		{
			name: "a Job gives up after its own timeout", breaks: model.NoticeIsTrue, world: job,
			step: before(func(_ *store.Record, e *rules.Release) {
				if e.GivesUp {
					e.Cause = rules.CauseNotCommitted
				}
			}),
		},
		{
			name: "a Job's doubt matters as little to GiveUp as to Permanent", breaks: model.NoticeIsTrue, world: job,
			step: before(func(_ *store.Record, e *rules.Fail) { e.GivesUp = false }),
		},
	}
}
