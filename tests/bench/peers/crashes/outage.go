package main

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
)

// compareInOutage runs the tuned contenders whose names contain only through an outage, once with a search that
// freezes and once with a healthy one.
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
	for _, search := range crash.SearchHealths() {
		for _, one := range chosen {
			plan := slowTrialPlan{one, provider, provider.Limits()}
			trials = append(trials, namedTrial[crash.OutageTrialResult]{
				name: fmt.Sprintf("%s, with a search that %v", one.name, search),
				run:  func() (crash.OutageTrialResult, error) { return c.runOutageTrial(ctx, plan, search) },
			})
		}
	}
	results, err := runConcurrently(ctx, trials, startInterval)
	return report.OutageComparison{Environment: environment, Results: results}, err
}

func (c crashComparison) runOutageTrial(
	ctx context.Context, p slowTrialPlan, search crash.SearchHealth,
) (crash.OutageTrialResult, error) {
	result := crash.OutageTrialResult{Contender: p.name, Search: search}
	trial, err := c.openSlowTrial(ctx, p)
	if err != nil {
		return result, err
	}
	defer trial.Queue.Close()
	result.OutageResult, err = trial.RunOutage(ctx, search)
	return result, err
}
