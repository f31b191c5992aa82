package engine_test

import "github.com/claimonce/claimonce/internal/testkit/dedupetest"

type (
	fault       = dedupetest.WriteFault
	faultyStore = dedupetest.FaultyStore
	panicking   = dedupetest.PanickingResultStorage
	fakeSender  = dedupetest.RecordingSender
	xor         = dedupetest.XORCodec
)

const (
	bodyA        = dedupetest.Body
	delayed      = dedupetest.Delayed
	loseResponse = dedupetest.LoseResponse
	loseRequest  = dedupetest.LoseRequest
	noFault      = dedupetest.NoFault
)

var (
	bubble              = dedupetest.RunWithSynctestClient
	byMode              = dedupetest.RecoveryByMode
	claim               = dedupetest.ClaimDefaultKey
	claimKey            = dedupetest.ClaimKey
	completing          = dedupetest.CompleteDefaultKey
	errStore            = dedupetest.ErrStore
	inHandler           = dedupetest.ClaimAndRunHandler
	incompressible      = dedupetest.IncompressibleText
	newResultStorage    = dedupetest.NewResultStorage
	key                 = dedupetest.Key
	loadRecord          = dedupetest.LoadRecord
	newBlobs            = dedupetest.NewMemoryBlobStore
	newClient           = dedupetest.NewClient
	newMapStore         = dedupetest.NewMapStore
	random              = dedupetest.RandomBytes
	replayedResult      = dedupetest.ReplayedResult
	request             = dedupetest.RequestForBody
	returning           = dedupetest.HandlerReturning
	newEncryptingClient = dedupetest.NewEncryptingClient
	sendingTo           = dedupetest.OutboxSendingHandler
	wantOutcome         = dedupetest.WantClaimOutcome
)
