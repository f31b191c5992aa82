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
	byMode              = dedupetest.RecoveryByMode
	claim               = dedupetest.ClaimDefaultKey
	complete            = dedupetest.CompleteDefaultKey
	errStore            = dedupetest.ErrStore
	inHandler           = dedupetest.ClaimAndRunHandler
	incompressible      = dedupetest.IncompressibleText
	newResultStorage    = dedupetest.NewResultStorage
	key                 = dedupetest.Key
	newBlobs            = dedupetest.NewMemoryBlobStore
	newClient           = dedupetest.NewClient
	newMapStore         = dedupetest.NewMapStore
	random              = dedupetest.RandomBytes
	replayedResult      = dedupetest.ReplayedResult
	newEncryptingClient = dedupetest.NewEncryptingClient
	sendingTo           = dedupetest.OutboxSendingHandler
	wantOutcome         = dedupetest.WantClaimOutcome
)

const bodyA = dedupetest.Body

type namedCodec string

func (n namedCodec) Name() string { return string(n) }

func (namedCodec) Seal(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

func (namedCodec) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

func validFor(d time.Duration) func(*dedupe.Operation) {
	return func(op *dedupe.Operation) { results.ValidUntil(op, time.Now().Add(d)) }
}

func replay(r store.ReplayMode) func(*dedupe.Operation) {
	return func(op *dedupe.Operation) { results.Replay(op, r) }
}

// storageFunc is a fake blob store and codec whose Put and Seal methods call the function.
type storageFunc func(ctx context.Context) error

func (storageFunc) CheckAtStartup(context.Context) error { return nil }

func (f storageFunc) Put(ctx context.Context, _ string, _ []byte, _ time.Time) error { return f(ctx) }

func (f storageFunc) Get(context.Context, string) ([]byte, error) { return nil, results.ErrNoBlob }

func (f storageFunc) Name() string { return "odd" }

func (f storageFunc) Seal(ctx context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) {
	return b, f(ctx)
}

func (f storageFunc) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) {
	return b, nil
}
