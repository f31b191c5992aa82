package results_test

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

type (
	blobs      = dedupetest.MemoryBlobStore
	panicking  = dedupetest.PanickingResultStorage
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
	newBlobs         = dedupetest.NewMemoryBlobStore
	newClient        = dedupetest.NewClient
	newMapStore      = dedupetest.NewMapStore
	random           = dedupetest.RandomBytes
	replayedResult   = dedupetest.ReplayedResult
	sealing          = dedupetest.NewEncryptingClient
	sendingTo        = dedupetest.OutboxSendingHandler
	wantOutcome      = dedupetest.WantClaimOutcome
)

const bodyA = dedupetest.Body

type named string

func (n named) Name() string { return string(n) }

func (named) Seal(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

func (named) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

func validFor(d time.Duration) func(*dedupe.Operation) {
	return func(op *dedupe.Operation) { results.ValidUntil(op, time.Now().Add(d)) }
}

func replay(r store.ReplayMode) func(*dedupe.Operation) {
	return func(op *dedupe.Operation) { results.Replay(op, r) }
}

// shelfFunc is a fake blob store and codec whose Put and Seal methods call the function.
type shelfFunc func(ctx context.Context) error

func (shelfFunc) CheckAtStartup(context.Context) error { return nil }

func (f shelfFunc) Put(ctx context.Context, _ string, _ []byte, _ time.Time) error { return f(ctx) }

func (f shelfFunc) Get(context.Context, string) ([]byte, error) { return nil, results.ErrNoBlob }

func (f shelfFunc) Name() string { return "odd" }

func (f shelfFunc) Seal(ctx context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) {
	return b, f(ctx)
}

func (f shelfFunc) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }
