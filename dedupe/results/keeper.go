package results

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/store"
)

// Config holds the settings of a [dedupe.Keeper]. With the zero value, it only compresses.
type Config struct {
	// Blobs stores bodies above the ledger's MaxResult. If it takes more than half a Lease, the body is left out.
	Blobs BlobStore
	// Codec seals the bodies of results and outgoing messages. No body is then stored or accepted unsealed.
	Codec Codec
	// AcceptUnsealed replays and sends unsealed bodies although Codec is set. Use it for one Window after you add a
	// Codec. Meanwhile, anyone who can write to the store can forge results and messages.
	AcceptUnsealed bool
	// Regenerate makes a fresh result for a duplicate: see [Replay] and [ValidUntil]. Use rec.Key to find your business
	// record. An error goes to the caller that asked for the result. Default: the duplicate gets no body.
	Regenerate func(ctx context.Context, rec store.Record) (dedupe.Result, error)
}

type keeping struct {
	cfg     Config
	hanging atomic.Int64 // calls of the codec or the blob store that timed out and have not returned
}

// New checks the settings and returns a Keeper.
func New(cfg Config) (dedupe.Keeper, error) {
	if cfg.Codec != nil && !usableCodecName(cfg.Codec) {
		return nil, errors.New("results: Codec.Name must be 1 to 32 characters of a-z 0-9 _ - and not gzip")
	}
	return &keeping{cfg: cfg}, nil
}

// Keep implements [engine.Keeper].
func (k *keeping) Keep(
	ctx context.Context, l *engine.Ledger, rec store.Record, writer string, res dedupe.Result,
) (dedupe.Result, error) {
	cfg := l.Config()
	if k.cfg.Codec == nil && (k.cfg.Blobs == nil || len(res.Body) <= cfg.MaxResult) {
		return k.encodeResult(ctx, rec.Key, res) // Compression cannot hang, so it needs no goroutine and no timeout.
	}
	// The timeout is generous: the lease is renewed meanwhile, and a dropped body is lost for good.
	ctx, cancel := context.WithTimeout(ctx, cfg.Lease/2)
	defer cancel()
	key, id, expires, limit, plain := rec.Key, blobID(rec.Key, writer), blobExpiry(l, rec), cfg.MaxResult, res
	return k.inTime(ctx, func() (dedupe.Result, error) {
		res, err := k.encodeResult(ctx, key, plain)
		if err != nil || k.cfg.Blobs == nil || len(res.Body) <= limit {
			return res, err
		}
		err = k.putBlob(ctx, id, res.Body, expires)
		res.Blob, res.BlobDigest, res.Body = id, digestOf(res.Body), nil
		return res, err
	})
}

func (k *keeping) encodeResult(ctx context.Context, key dedupe.Key, res dedupe.Result) (dedupe.Result, error) {
	if !k.encodes(res) {
		return res, nil
	}
	e, err := k.encode(ctx, key, res.Body, resultEnvelope(res))
	if err != nil {
		return dedupe.Result{Omitted: store.OmittedNotSealed}, err
	}
	res.Body, res.Encoding, res.Size = e.body, e.encoding, e.size
	return res, nil
}

// encodes reports whether a result has a body, or headers that the codec must authenticate.
func (k *keeping) encodes(res dedupe.Result) bool {
	return res.Body != nil || k.cfg.Codec != nil && len(res.Headers) > 0
}

// Fetch implements [engine.Keeper].
func (k *keeping) Fetch(
	ctx context.Context, l *engine.Ledger, rec store.Record, res dedupe.Result,
) (_ dedupe.Result, err error) {
	expired := !res.ValidUntil.IsZero() && !l.Now().Before(res.ValidUntil)
	if k.cfg.Regenerate != nil && (expired || res.Replay == store.ReplayRegenerated) {
		return k.regenerate(ctx, rec.Clone())
	}
	if res.Blob != "" {
		if res, err = k.getBlob(ctx, l, rec.Key, res); err != nil || res.Unavailable {
			return res, err
		}
	}
	if k.encodes(res) {
		res.Body, err = k.decode(ctx, rec.Key, encoded{res.Body, res.Encoding, res.Size}, resultEnvelope(res))
	}
	return res, err
}

func (k *keeping) regenerate(ctx context.Context, rec store.Record) (res dedupe.Result, err error) {
	if err = guard.Err(func() (err error) { res, err = k.cfg.Regenerate(ctx, rec); return err }); err != nil {
		return dedupe.Result{}, fmt.Errorf("regenerating the result: %w", err)
	}
	return res, nil
}

// Replay sets what duplicates of the operation get. It is for handlers that do not return a [dedupe.Result].
// Call it before the handler returns, and outside steps: a later attempt skips a finished step.
func Replay(op *dedupe.Operation, r store.Replay) {
	(*engine.Operation)(op).Restrict(func(res *dedupe.Result) { res.Replay = r })
}

// ValidUntil sets when the operation's result expires. Later duplicates get a regenerated result, or no body.
// Call it before the handler returns, and outside steps: a later attempt skips a finished step.
func ValidUntil(op *dedupe.Operation, t time.Time) {
	(*engine.Operation)(op).Restrict(func(res *dedupe.Result) { res.ValidUntil = t })
}
