package engine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// ErrListed means that an operation could run again, but no message came for it. It is now on the attention list.
var ErrListed = errors.New("no message came to run it again, so it was listed for people")

// A Case is an operation with an unknown outcome that one reconciler has taken. No other reconciler asks about it
// meanwhile.
type Case struct {
	Record store.Record

	ledger *Ledger
	take   rules.Take
}

// TakeOptions are the options of [Take].
type TakeOptions struct {
	// For is how long the reconciler may take to answer. Default: the ledger's Lease.
	For time.Duration
	// Seen is the record, if the caller has loaded it already. It saves a read.
	Seen *store.Record
	// Voids declares that the reconciler makes the provider refuse the downstream keys used so far.
	// The record then has a generation that no handler has used. The reconciler must void the keys of every lower one.
	Voids bool
	// NoQuestion says that nobody can be asked. Take then only lists an abandoned record, and counts no question.
	NoQuestion bool
	// Source and Keyed say which doubts the reconciler can answer for: see [rules.MayAnswer].
	Source string
	Keyed  bool
}

// Take reserves a record whose outcome is unknown or whose lease has expired. Call it before you ask the provider:
// after this write, the old owner can begin no step. It costs a read and a write.
//
// The error wraps [outcome.ErrNotAllowed] if there is nothing to reconcile: the outcome is known, the owner is alive,
// another reconciler has the record, or the operation may run again. In the last case it may wrap [ErrListed] too.
func Take(ctx context.Context, l *Ledger, key store.Key, opts TakeOptions) (*Case, error) {
	if opts.For <= 0 {
		opts.For = l.Rules().Lease
	}
	var rec store.Record
	var err error
	if opts.Seen != nil {
		rec = *opts.Seen
	} else if rec, err = l.Store().Load(ctx, key); err != nil {
		return nil, &Error{Op: "take", Key: key, Err: err}
	}
	rec.Key = key
	take := rules.Take{For: opts.For, Voids: opts.Voids, Source: opts.Source, Keyed: opts.Keyed}
	if !opts.NoQuestion {
		take.Token = rand.Text()
	}
	if rec, err = l.Apply(ctx, rec, take); err != nil {
		return nil, err
	}
	if rec.State != store.StateUnknown {
		err = fmt.Errorf("%w %s: %w; send its message again", outcome.ErrNotAllowed, rec.State, ErrListed)
		return nil, &Error{Op: "take", Key: key, Err: err}
	}
	return &Case{Record: rec, ledger: l, take: take}, nil
}

// MayAsk reports whether the record is reserved for this reconciler's question. Otherwise it was only listed.
func (c *Case) MayAsk() bool {
	return c.take.Token != "" && rules.MayAnswer(&c.Record, c.take.Source, c.take.Keyed)
}

// Resolve records the provider's answer with one write. It fills in the answer's Token and Voided.
//
// If the record has changed since [Take], the error wraps [store.ErrConflict]. Discard the answer and ask again.
func (c *Case) Resolve(ctx context.Context, answer rules.Resolve) (store.Record, error) {
	if answer.Result != nil {
		answer.Result = new(c.ledger.Keep(ctx, c.Record, c.take.Token, *answer.Result))
	}
	answer.Token = c.take.Token
	answer.Voided = c.take.Voids
	return c.ledger.Apply(ctx, c.Record, answer)
}

// Bookmark is the fingerprint of a record in which reconcilers keep the position of their scan. It begins its key too.
const Bookmark = "~checkpoint"

// IsBookmark reports whether a record is such a position. It looks like a completed operation, but is none.
func IsBookmark(rec store.Record) bool { return rec.Fingerprint == Bookmark }
