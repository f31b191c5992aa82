package modelcheck_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

var engineFaults = basetest.UsualOrExhaustive(2, 3) // at a time

// bounds returns the scenarios in which a row is searched.
func bounds(r row) []modelcheck.Scenario {
	if basetest.Exhaustive {
		return largeScenarios(r)
	}
	w := small(r.mode, r.providerKind)
	// The race detector makes a search twenty times slower, and has nothing to find in one goroutine.
	if r.breaks == 0 && (basetest.Race || testing.Short()) {
		w.LostCalls = 0
	}
	return append(r.smallPayout(), r.scenario(w))
}

// withOtherHandlers repeats a scenario with a second kind of handler, if the rules treat the two kinds differently.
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

// smallPayout is the payout that go test tries, in one row each for SameKey, Lookup, Void and AtMostOnce.
func (r row) smallPayout() []modelcheck.Scenario {
	switch r.name {
	case "rerun, recognizes", "rerun_unless_started, plain, looks up, timing holds", "rerun_unless_started, voids",
		"no_rerun, plain, looks up, timing holds":
		return []modelcheck.Scenario{r.withOperators(payout(1, 2,
			faults{BadRequests: 1, Errors: 1, Reconciliations: 1, OperatorActions: 1}))}
	}
	return nil
}

// largeScenarios are three scenarios for each row. All faults in one would be billions of states, and would mostly
// repeat these.
func largeScenarios(r row) []modelcheck.Scenario {
	crowd := modelcheck.Scenario{
		Workers: 3, Deliveries: 2, Attempts: 2, Crashes: 1, LostCalls: 1, BadRequests: 1, Reconcilers: 1,
		Reconciliations: 1,
	}
	errs, life := crowd, crowd
	crowd.FastOnes = true
	errs.Errors = 1
	// A long life, in which operators and a second reconciler take part.
	life.Workers, life.BadRequests, life.Reconcilers, life.Reconciliations, life.OperatorActions, life.Windows = 2, 0,
		2, 2, 1, 1
	if r.breaks != 0 {
		return []modelcheck.Scenario{r.scenario(errs)}
	}
	return append(payouts(r), r.scenario(crowd), r.scenario(errs), r.withOperators(life))
}

// payouts are three more scenarios for each row that protects steps: rival workers, a failing store, and operators.
func payouts(r row) []modelcheck.Scenario {
	if r.beside&modelcheck.EffectAtMostOnce != 0 || r.providerKind == modelcheck.Transaction {
		return nil
	}
	return []modelcheck.Scenario{
		r.scenario(payout(2, 2, faults{Crashes: 1, BadRequests: 1, Errors: 1, Reconciliations: 1})),
		r.scenario(payout(2, 1, faults{Crashes: 1, LostCalls: 1, Errors: 1, Reconciliations: 1, FastOnes: true})),
		r.withOperators(payout(1, 3, faults{
			Crashes: 1, BadRequests: 1, Errors: 1, Reconciliations: 1, OperatorActions: 1, Windows: 1,
		})),
	}
}
