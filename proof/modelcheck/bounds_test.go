//go:build !proof && !race

package modelcheck_test

import "github.com/claimonce/claimonce/proof/modelcheck"

const ledgerFaults = 2 // at a time

func bounds(r row) []modelcheck.World { return append(r.smallPayout(), r.world(small(r.mode, r.psp))) }
