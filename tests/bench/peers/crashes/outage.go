package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
)

// compareInOutage runs the tuned contenders through each kind of outage. It runs only the trials whose names, such as
// "River: down for ten minutes", contain only.
func (c crashComparison) compareInOutage(ctx context.Context, only string) (resultTables, error) {
	const provider = crash.LaggingSearch
	var chosen []contender
	var trials []namedTrial[crash.OutageTrialResult]
	for _, kind := range crash.OutageKinds() {
		for _, one := range slowContenders(provider, provider.Limits()) {
			name := fmt.Sprintf("%s: %v", one.name, kind)
			if !strings.Contains(name, only) {
				continue
			}
			chosen = append(chosen, one)
			plan := slowTrialPlan{one, provider, provider.Limits()}
			trials = append(trials, namedTrial[crash.OutageTrialResult]{
				name: name,
				run:  func() (crash.OutageTrialResult, error) { return c.runOutageTrial(ctx, plan, kind) },
			})
		}
	}
	if err := c.buildContenders(ctx, chosen); err != nil {
		return nil, err
	}
	environment, err := c.describeEnvironment(ctx)
	if err != nil {
		return nil, err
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
