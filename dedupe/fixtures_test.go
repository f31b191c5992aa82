package dedupe_test

import "github.com/claimonce/claimonce/internal/testkit/ledgertest"

type (
	panicking  = ledgertest.Panicking
	postOffice = ledgertest.PostOffice
	register   = ledgertest.Register
	xor        = ledgertest.XOR
)

var (
	byMode         = ledgertest.ByMode
	claim          = ledgertest.Claim
	claimKey       = ledgertest.ClaimKey
	completing     = ledgertest.Completing
	errStore       = ledgertest.ErrStore
	inHandler      = ledgertest.InHandler
	incompressible = ledgertest.Incompressible
	keeper         = ledgertest.Keeper
	key            = ledgertest.Key
	lookedAt       = ledgertest.LookedAt
	newBlobs       = ledgertest.NewBlobs
	newLedger      = ledgertest.NewLedger
	newRegister    = ledgertest.NewRegister
	random         = ledgertest.Random
	replayedResult = ledgertest.ReplayedResult
	request        = ledgertest.Request
	sealing        = ledgertest.Sealing
	sendingTo      = ledgertest.SendingTo
	wantOutcome    = ledgertest.WantOutcome
)
