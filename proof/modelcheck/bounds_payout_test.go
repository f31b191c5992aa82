//go:build !proof

package modelcheck_test

import "github.com/claimonce/claimonce/proof/modelcheck"

// smallPayout is the payout that go test tries, in one row each for SameKey, LookUp, Void and AtMostOnce.
func (r row) smallPayout() []modelcheck.World {
	switch r.name {
	case "rerun, recognises", "rerun_unless_begun, plain, looks up, timing holds", "rerun_unless_begun, voids",
		"reconcile, plain, looks up, timing holds":
		return []modelcheck.World{r.withPeople(payout(1, 2, faults{BadRequests: 1, Errors: 1, Takes: 1, People: 1}))}
	}
	return nil
}
