//go:build proof

package modelcheck_test

import "github.com/claimonce/claimonce/proof/modelcheck"

const ledgerFaults = 3 // at a time

// bounds are three worlds for each row. All faults in one would be billions of states, and would mostly repeat these.
func bounds(r row) []modelcheck.World {
	crowd := modelcheck.World{
		Workers: 3, Deliveries: 2, Attempts: 2, Crashes: 1, LostCalls: 1, BadRequests: 1, Reconcilers: 1, Takes: 1,
	}
	errs, life := crowd, crowd
	crowd.FastOnes = true
	errs.Errors = 1
	// A long life, in which people and a second reconciler take part.
	life.Workers, life.BadRequests, life.Reconcilers, life.Takes, life.People, life.Windows = 2, 0, 2, 2, 1, 1
	if r.breaks != 0 {
		return []modelcheck.World{r.world(errs)}
	}
	return append(payouts(r), r.world(crowd), r.world(errs), r.withPeople(life))
}

// payouts are three more worlds for each row that protects steps: rival workers, a failing store, and people.
func payouts(r row) []modelcheck.World {
	if r.beside&modelcheck.Once != 0 || r.psp == modelcheck.Transaction {
		return nil
	}
	return []modelcheck.World{
		r.world(payout(2, 2, faults{Crashes: 1, BadRequests: 1, Errors: 1, Takes: 1})),
		r.world(payout(2, 1, faults{Crashes: 1, LostCalls: 1, Errors: 1, Takes: 1, FastOnes: true})),
		r.withPeople(payout(1, 3, faults{Crashes: 1, BadRequests: 1, Errors: 1, Takes: 1, People: 1, Windows: 1})),
	}
}
