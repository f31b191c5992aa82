package engine_test

import "github.com/claimonce/claimonce/internal/testkit/ledgertest"

type (
	fault      = ledgertest.Fault
	line       = ledgertest.Line
	panicking  = ledgertest.Panicking
	postOffice = ledgertest.Sender
	xor        = ledgertest.XOR
)

const (
	bodyA        = ledgertest.Body
	delayed      = ledgertest.Delayed
	loseAnswer   = ledgertest.LoseAnswer
	neverArrives = ledgertest.NeverArrives
	noFault      = ledgertest.NoFault
)

var (
	bubble         = ledgertest.InBubble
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
	returning      = ledgertest.Returning
	sealing        = ledgertest.Sealing
	sendingTo      = ledgertest.SendingTo
	wantOutcome    = ledgertest.WantOutcome
)
