package results_test

import "github.com/claimonce/claimonce/internal/testkit/ledgertest"

type (
	blobs      = ledgertest.Blobs
	panicking  = ledgertest.Panicking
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
	newBlobs       = ledgertest.NewBlobs
	newLedger      = ledgertest.NewLedger
	newRegister    = ledgertest.NewRegister
	random         = ledgertest.Random
	replayedResult = ledgertest.ReplayedResult
	sealing        = ledgertest.Sealing
	sendingTo      = ledgertest.SendingTo
	wantOutcome    = ledgertest.WantOutcome
)
