package rollingdeploy_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck/rollingdeploy"
)

func TestMutantsThatRestartAKeysLifetimeAreCaught(t *testing.T) {
	t.Parallel()
	slow := func(r rollingdeploy.Recovery) rollingdeploy.Scenario {
		return rollingdeploy.Scenario{
			Versions: []rollingdeploy.Version{version(r, rollingdeploy.OneStep)}, Attempts: 4, Slow: true, Overrides: 1,
		}
	}
	wantCaught(t, []mutant{
		{
			name: "an operator's retry restarts the lifetime", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: slow(rollingdeploy.SameKey),
			step: before(func(rec *store.Record, _ *rules.Claim) {
				rec.Retry.Restarts = rec.Downstream.KeyEpoch
			}),
		},
		{
			name: "a step counts the lifetime from its latest attempt", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: slow(rollingdeploy.LookupKeyedRefund),
			step: before(func(rec *store.Record, _ *rules.StartStep) {
				rec.Retry.FirstAttemptAt = rec.Lease.ClaimedAt
			}),
		},
	})
}

func TestMutantsThatRepeatAnAttemptUnderAtLeastOnceAreCaught(t *testing.T) {
	t.Parallel()
	var all []mutant
	for _, r := range []rollingdeploy.Recovery{rollingdeploy.AtMostOnce, rollingdeploy.SameKey, rollingdeploy.Lookup} {
		all = append(all, mutant{
			name: r.String() + " takes the attempt for checked", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(version(rollingdeploy.AtLeastOnce, rollingdeploy.Job), version(r, rollingdeploy.Call)),
			step: before(func(rec *store.Record, _ *rules.Claim) {
				if rec.IsRepeatableJob() && rec.MayHaveUnrecordedEffect() {
					rec.UnknownEffect = store.UnknownEffectResolved
				}
			}),
		})
	}
	wantCaught(t, all)
}
