package main

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
)

// compareInOutage runs the tuned contenders whose names contain only through each kind of outage.
func (c crashComparison) compareInOutage(ctx context.Context, only string) (resultTables, error) {
	const provider = crash.LaggingSearch
	chosen := filterByName(slowContenders(provider, provider.Limits()), only)
	if err := c.buildContenders(ctx, chosen); err != nil {
		return nil, err
	}
	environment, err := c.describeEnvironment(ctx)
	if err != nil {
		return nil, err
	}
	var trials []namedTrial[crash.OutageTrialResult]
	for _, kind := range crash.OutageKinds() {
		for _, one := range chosen {
			plan := slowTrialPlan{one, provider, provider.Limits()}
			trials = append(trials, namedTrial[crash.OutageTrialResult]{
				name: fmt.Sprintf("%s: %v", one.name, kind),
				run:  func() (crash.OutageTrialResult, error) { return c.runOutageTrial(ctx, plan, kind) },
			})
		}
	}
	results, err := runConcurrently(ctx, trials, startInterval)
	return report.OutageComparison{Environment: environment, Results: results}, err
}

func (c crashComparison) runOutageTrial(
	ctx context.Context, p slowTrialPlan, kind crash.OutageKind,
) (crash.OutageTrialResult, error) {
	result := crash.OutageTrialResult{Contender: p.name, Kind: kind}
	trial, err := c.openSlowTrial(ctx, p)
	if err != nil {
		return result, err
	}
	defer trial.Queue.Close()
	result.OutageResult, err = trial.RunOutage(ctx, kind)
	return result, err
}
