package engine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/store"
)

// This file has the two writes with which a reconciler resolves an unknown outcome. BeginReconcile leases the record.
// The reconciler then asks the provider what happened, and Resolve stores the answer.

// ErrNeedsAttention means that an operation could run again, but no message came for it.
// It now needs attention.
var ErrNeedsAttention = errors.New("no message came to run it again, so it needs attention")

// A ReconcileLease is an operation with an unknown outcome that one reconciler has leased. No other reconciler
// looks it up meanwhile.
type ReconcileLease struct {
	Record store.Record

	engine *Engine
	event  rules.BeginReconcile
}

// ReconcileOptions are the options of [BeginReconcile].
type ReconcileOptions struct {
	// Lease is how long the reconciler may take to resolve the record. Default: the engine's Lease.
	Lease time.Duration
	// Record is the record, if the caller has loaded it already. It saves a read.
	Record *store.Record
	// VoidsKeys declares that the reconciler makes the provider reject the idempotency keys sent so far, so that a late
	// request cannot pay. Those keys derive from a generation number, and the record then gets one that no handler has
	// used. The reconciler must void the keys of every lower generation.
	VoidsKeys bool
	// NoLookup says that no lookup function exists. A record with an expired lease is then only added to the attention
	// index, and no lookup is counted.
	NoLookup bool
	// ReconcileGroup names the queue, topic or service whose records the reconciler can resolve. Workers of another
	// group may pay at another provider, where its lookup would find nothing.
	ReconcileGroup string
	// ReliesOnKey says that the reconciler counts on the provider to deduplicate a retry (SameKey), instead of asking
	// it what happened. It must match how the worker sent the key: see [rules.CanReconcile].
	ReliesOnKey bool
}

// BeginReconcile reserves a record whose outcome is unknown or whose lease has expired. Call it before the lookup:
// after this write, the old owner can begin no step. It costs a read and a write.
//
// The error wraps [sentinel.ErrNotAllowed] if there is nothing to reconcile: the outcome is known, the owner is alive,
// another reconciler has the record, or the operation may run again.
// In the last case it may wrap [ErrNeedsAttention] too.
func BeginReconcile(ctx context.Context, eng *Engine, key store.Key, opts ReconcileOptions) (*ReconcileLease, error) {
	if opts.Lease <= 0 {
		opts.Lease = eng.Rules().Lease
	}
	var rec store.Record
	var err error
	if opts.Record != nil {
		rec = *opts.Record
	} else if rec, err = eng.Store().Load(ctx, key); err != nil {
		return nil, &Error{Op: "begin_reconcile", Key: key, Err: err}
	}
	rec.Key = key
	ev := rules.BeginReconcile{
		Lease: opts.Lease, VoidsKeys: opts.VoidsKeys, ReconcileGroup: opts.ReconcileGroup,
		ReliesOnKey: opts.ReliesOnKey,
	}
	if !opts.NoLookup {
		ev.Token = rand.Text() // identifies this lease in Resolve
	}
	if rec, err = eng.ApplyEvent(ctx, rec, ev); err != nil {
		return nil, err
	}
	// The rules accepted the event, but there is nothing to look up: they have only found that an overdue retry needs
	// attention.
	if rec.State != store.StateUnknown {
		err = fmt.Errorf("%w %s: %w; send its message again", sentinel.ErrNotAllowed,
			rules.StateOf(&rec, eng.Now()), ErrNeedsAttention)
		return nil, &Error{Op: "begin_reconcile", Key: key, Err: err}
	}
	return &ReconcileLease{Record: rec, engine: eng, event: ev}, nil
}

// IsReserved reports whether the record is reserved for this reconciler's lookup. Otherwise it was only added to the
// attention index.
func (l *ReconcileLease) IsReserved() bool {
	return l.event.Token != "" && rules.CanReconcile(&l.Record, l.event.ReconcileGroup, l.event.ReliesOnKey)
}

// Resolve records the lookup's result with one write. It fills in the resolution's Token and Voided.
//
// If the record has changed since [BeginReconcile], the error wraps [store.ErrConflict].
// Discard the result and repeat the lookup.
func (l *ReconcileLease) Resolve(ctx context.Context, resolution rules.Resolve) (store.Record, error) {
	if resolution.Result != nil {
		resolution.Result = new(l.engine.PrepareResult(ctx, l.Record, l.event.Token, *resolution.Result))
	}
	resolution.Token = l.event.Token
	resolution.Voided = l.event.VoidsKeys
	return l.engine.ApplyEvent(ctx, l.Record, resolution)
}

// CheckpointFingerprint is the fingerprint of a record in which reconcilers keep the position of their scan.
// It is also the prefix of that record's key.
const CheckpointFingerprint = "~checkpoint"

// IsReconcilerCheckpoint reports whether a record is such a checkpoint.
// It looks like a completed operation, but is none.
func IsReconcilerCheckpoint(rec store.Record) bool { return rec.Fingerprint == CheckpointFingerprint }
