package outbox_test

import "github.com/claimonce/claimonce/internal/testkit/ledgertest"

type (
	postOffice = ledgertest.PostOffice
	xor        = ledgertest.XOR
)

var (
	byMode         = ledgertest.ByMode
	claim          = ledgertest.Claim
	completing     = ledgertest.Completing
	errStore       = ledgertest.ErrStore
	inHandler      = ledgertest.InHandler
	incompressible = ledgertest.Incompressible
	keeper         = ledgertest.Keeper
	key            = ledgertest.Key
	lookedAt       = ledgertest.LookedAt
	newLedger      = ledgertest.NewLedger
	newRegister    = ledgertest.NewRegister
	random         = ledgertest.Random
	sendingTo      = ledgertest.SendingTo
	wantOutcome    = ledgertest.WantOutcome
)
