package modelcheck_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

var engineFaults = basetest.UsualOrExhaustive(2, 3) // maximum number of faults per run

// bounds returns the scenarios to search for r.
func bounds(r row) []modelcheck.Scenario {
	if basetest.Exhaustive {
		return largeScenarios(r)
	}
	w := small(r.mode, r.providerKind)
	// Shrink the search under the race detector, which makes it twenty times slower and can find nothing in a single
	// goroutine.
	if r.breaks == 0 && (basetest.Race || testing.Short()) {
		w.LostCalls = 0
	}
	return append(r.smallPayout(), r.scenario(w))
}

// withOtherHandlers adds a copy of each scenario with a second kind of handler, wherever the rules treat the two kinds
// differently.
func withOtherHandlers(scenarios []modelcheck.Scenario) []modelcheck.Scenario {
	for _, w := range scenarios {
		switch {
		case w.Payout:
		// A Call's claim starts its step, whereas any other handler needs a separate write.
		case w.Mode == store.RerunUnlessStarted:
			w.OneStep = true
			scenarios = append(scenarios, w)
		// A job never runs again after a crash, whereas a Call does if its step has not started.
		case w.Mode == store.NoRerun && w.Provider == modelcheck.IgnoresKeys:
			w.Call = true
			scenarios = append(scenarios, w)
		}
	}
	return scenarios
}

// smallPayout returns the payout scenario for a regular test run. Only four rows, selected by name, have one: a row
// each for SameKey, Lookup, Void and AtMostOnce.
func (r row) smallPayout() []modelcheck.Scenario {
	switch r.name {
	case "rerun, recognizes", "rerun_unless_started, plain, looks up, timing holds", "rerun_unless_started, voids",
		"no_rerun, plain, looks up, timing holds":
		return []modelcheck.Scenario{r.withOperators(payout(1, 2,
			faults{BadRequests: 1, Errors: 1, Reconciliations: 1, OperatorActions: 1}))}
	}
	return nil
}

// largeScenarios returns the scenarios for an exhaustive run of r. It splits the faults across three scenarios, because
// combining them would produce billions of states and add little coverage.
func largeScenarios(r row) []modelcheck.Scenario {
	crowd := modelcheck.Scenario{
		Workers: 3, Deliveries: 2, Attempts: 2, Crashes: 1, LostCalls: 1, BadRequests: 1, Reconcilers: 1,
		Reconciliations: 1,
	}
	errs, life := crowd, crowd
	crowd.FastClocks = true
	errs.Errors = 1
	// This scenario covers a long-lived record and adds an operator and a second reconciler.
	life.Workers, life.BadRequests, life.Reconcilers, life.Reconciliations, life.OperatorActions, life.Windows = 2, 0,
		2, 2, 1, 1
	if r.breaks != 0 {
		return []modelcheck.Scenario{r.scenario(errs)}
	}
	return append(payouts(r), r.scenario(crowd), r.scenario(errs), r.withOperators(life))
}

// payouts returns three payout scenarios, which cover competing workers, store failures and operator actions. It
// returns nil if r does not protect steps from being repeated.
func payouts(r row) []modelcheck.Scenario {
	if r.ignores&modelcheck.EffectAtMostOnce != 0 || r.providerKind == modelcheck.Transaction {
		return nil
	}
	return []modelcheck.Scenario{
		r.scenario(payout(2, 2, faults{Crashes: 1, BadRequests: 1, Errors: 1, Reconciliations: 1})),
		r.scenario(payout(2, 1, faults{Crashes: 1, LostCalls: 1, Errors: 1, Reconciliations: 1, FastClocks: true})),
		r.withOperators(payout(1, 3, faults{
			Crashes: 1, BadRequests: 1, Errors: 1, Reconciliations: 1, OperatorActions: 1, Windows: 1,
		})),
	}
}
