package dedupe_test

import "github.com/claimonce/claimonce/internal/testkit/ledgertest"

type (
	line       = ledgertest.Line
	postOffice = ledgertest.PostOffice
)

const bodyA = ledgertest.Body

var (
	bubble      = ledgertest.InBubble
	byMode      = ledgertest.ByMode
	claim       = ledgertest.Claim
	inHandler   = ledgertest.InHandler
	key         = ledgertest.Key
	lookedAt    = ledgertest.LookedAt
	newLedger   = ledgertest.NewLedger
	newRegister = ledgertest.NewRegister
	request     = ledgertest.Request
	wantOutcome = ledgertest.WantOutcome
)
