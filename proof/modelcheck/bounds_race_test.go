//go:build race && !proof

package modelcheck_test

import "github.com/claimonce/claimonce/proof/modelcheck"

const ledgerFaults = 2 // at a time

// bounds are smaller than without the race detector, which makes a search twenty times slower and has nothing to find
// in one goroutine. CI runs `make proof` too, which tries far more.
func bounds(r row) []modelcheck.World {
	w := small(r.mode, r.psp)
	if r.breaks == 0 {
		w.LostCalls = 0
	}
	return append(r.smallPayout(), r.world(w))
}
