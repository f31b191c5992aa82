//go:build proof

package modelcheck_test

import "github.com/claimonce/claimonce/proof/modelcheck"

const ledgerTroubles = 3 // at a time

// bounds are three worlds for each row. All troubles in one would be billions of states, and would mostly repeat these.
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
	life = r.world(life)
	life.Clock = 0                                 // nothing is promised of a window's end by a clock that is wrong
	life.Pause = min(life.Pause, modelcheck.Short) // a person knows no more than a reconciler that looks up
	return []modelcheck.World{r.world(crowd), r.world(errs), life}
}
