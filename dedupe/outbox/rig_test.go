package outbox_test

import (
	"errors"

	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

type (
	postOffice = ledgertest.Sender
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

const bodyA = ledgertest.Body

// picky is a sender that refuses what its destination would.
type picky struct {
	postOffice
	asked []store.Dispatch
}

func (*picky) Describe() store.SenderTraits { return store.SenderTraits{} }

func (p *picky) Check(d store.Dispatch) error {
	p.asked = append(p.asked, d)
	switch d.Messages[0].To {
	case "nowhere":
		return errors.New("no such queue")
	case "panics":
		panic("boom")
	}
	d.Messages[0].Body[0] = 'X' // a check that writes changes nothing
	return nil
}
