package outbox_test

import (
	"errors"

	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

type (
	fakeSender = dedupetest.RecordingSender
	xor        = dedupetest.XORCodec
)

var (
	byMode           = dedupetest.RecoveryByMode
	claim            = dedupetest.ClaimDefaultKey
	completing       = dedupetest.CompleteDefaultKey
	errStore         = dedupetest.ErrStore
	inHandler        = dedupetest.ClaimAndRunHandler
	incompressible   = dedupetest.IncompressibleText
	newResultStorage = dedupetest.NewResultStorage
	key              = dedupetest.Key
	loadRecord       = dedupetest.LoadRecord
	newClient        = dedupetest.NewClient
	newMapStore      = dedupetest.NewMapStore
	random           = dedupetest.RandomBytes
	sendingTo        = dedupetest.OutboxSendingHandler
	wantOutcome      = dedupetest.WantClaimOutcome
)

const bodyA = dedupetest.Body

// validatingSender is a sender whose Validate method records each batch and fails or panics for certain destinations.
type validatingSender struct {
	fakeSender
	checked []store.OutboxBatch
}

func (*validatingSender) Describe() store.SenderCapabilities { return store.SenderCapabilities{} }

func (p *validatingSender) Validate(batch store.OutboxBatch) error {
	p.checked = append(p.checked, batch)
	switch batch.Messages[0].To {
	case "nowhere":
		return errors.New("no such queue")
	case "panics":
		panic("boom")
	}
	batch.Messages[0].Body[0] = 'X' // This change must not affect the message that is sent.
	return nil
}
