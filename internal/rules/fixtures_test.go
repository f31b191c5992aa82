package rules_test

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

type (
	fault = ledgertest.Fault
	line  = ledgertest.Line
)

const (
	bodyA        = ledgertest.Body
	delayed      = ledgertest.Delayed
	loseAnswer   = ledgertest.LoseAnswer
	neverArrives = ledgertest.NeverArrives
	noFault      = ledgertest.NoFault
)

var (
	byMode         = ledgertest.ByMode
	claim          = ledgertest.Claim
	errStore       = ledgertest.ErrStore
	inHandler      = ledgertest.InHandler
	incompressible = ledgertest.Incompressible
	key            = ledgertest.Key
	lookedAt       = ledgertest.LookedAt
	newLedger      = ledgertest.NewLedger
	newRegister    = ledgertest.NewRegister
	request        = ledgertest.Request
	wantOutcome    = ledgertest.WantOutcome
)

// rerunWithin is the recovery of mode Rerun. A memory of 0 means for ever.
func rerunWithin(memory time.Duration) dedupe.Recovery {
	if memory == 0 {
		return dedupe.AtLeastOnce()
	}
	return dedupe.SameKey(memory)
}
