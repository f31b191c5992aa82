package engine

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file stores checkpoints, the records through which processes share a reconciler's scan position or news of an
// outage. A checkpoint is stored as a completed operation whose result is the encoded state.

// CheckpointFingerprint is the fingerprint of every checkpoint. It is also the prefix of their keys.
const CheckpointFingerprint = "~checkpoint"

// checkpointTTL is how long a checkpoint is retained after its last write. Its key is a hash of the configuration, so a
// deployment that changes it creates a new checkpoint and leaves the old one to expire.
const checkpointTTL = 30 * 24 * time.Hour

// IsReconcilerCheckpoint reports whether rec is a checkpoint. Such a record looks like a completed operation but is not
// one.
func IsReconcilerCheckpoint(rec store.Record) bool { return rec.Fingerprint == CheckpointFingerprint }

// LoadCheckpoint is like [Engine.Load], but fails if an operation happens to use the key.
func (eng *Engine) LoadCheckpoint(ctx context.Context, key store.Key) (store.Record, error) {
	rec, err := eng.Load(ctx, key)
	if err == nil && rec.State != store.StateAbsent && !IsReconcilerCheckpoint(rec) {
		return store.Record{Key: key},
			fmt.Errorf("%w: key %s is already used by an operation", store.ErrMisconfigured, key.ID)
	}
	return rec, err
}

// NextCheckpoint returns the record that replaces the state in the checkpoint last, and the precondition for its write.
func (eng *Engine) NextCheckpoint(last store.Record, state []byte) (store.Record, store.Precondition) {
	now := eng.StoreNow().UTC().Truncate(time.Second)
	expect := store.AtRevision(last.Revision)
	if last.State == store.StateAbsent {
		expect = store.AbsentAt(now)
	}
	return store.Record{
		Schema: store.SchemaVersion, Key: last.Key, Fingerprint: CheckpointFingerprint, Revision: rand.Text(),
		State: store.StateCompleted, Result: &store.Result{Body: state},
		CreatedAt: now,
		ExpiresAt: now.Add(checkpointTTL),
		Recovery:  store.Recovery{Mode: store.Rerun},
		Lease:     store.Lease{ClaimedAt: now},
	}, expect
}

// SaveCheckpoint replaces the state in the checkpoint last.
func (eng *Engine) SaveCheckpoint(ctx context.Context, last store.Record, state []byte) error {
	rec, expect := eng.NextCheckpoint(last, state)
	_, err := eng.store.CompareAndSwap(ctx, last.Key, expect, rec)
	return err
}
