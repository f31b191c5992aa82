package store

import (
	"context"
	"time"
)

// A Store keeps records. It is a compare-and-swap register for each key; the rules are in the ledger.
//
//  1. If the stored record meets expect, Swap writes all of next, atomically and durably. Otherwise it writes nothing,
//     and returns the stored record (or the zero Record) and an error wrapping [ErrConflict]. A record that can never
//     fit gets [ErrTooLarge]. After any other error the write may have landed. The ledger then repeats the call, and
//     treats a conflict with its own revision as success. A store that retries by itself must return such a conflict
//     like any other.
//  2. If a worker gives up on a claim that may have landed, the ledger releases it. The store need not help.
//  3. Swap and Load are linearizable per key, so Load is strongly consistent. Records round-trip exactly: see [Record].
//     Load and conflicts return an expired record until it is replaced or deleted.
//  4. A store reads no clock, starts no goroutine and closes no client that it was given. It shares no slice or map
//     with its caller. It may delete a record after ExpiresAt, never before.
//  5. The id of a record encodes tenant, operation and key without ambiguity, as [Key.StoreID] does.
//  6. A record of a newer [SchemaVersion] gets an error wrapping [ErrNewerSchema] and is never overwritten.
//  7. [Lister] and [SkewMeter] are optional. So is a method Check(context.Context) error, which a consumer calls before
//     it starts. With a method Size(context.Context) (int64, error), the console shows a record count before a scan.
//
// To wrap a store, embed its concrete type, because this interface hides the optional methods. dedupe.NewLedger refuses
// a struct that hides Check or ClockSkew of a store in one of its fields.
//
// All methods are safe for concurrent use. When the context ends, they return promptly with an error that wraps the
// context's error and is not a conflict. Package storetest checks a store against this contract.
type Store interface {
	// Load returns the record, or the zero Record and nil if nothing is stored.
	Load(ctx context.Context, key Key) (Record, error)
	// Swap is one conditional write. If key is not next.Key, it writes nothing and fails, but not with a conflict.
	// Callers read current only after [ErrConflict].
	Swap(ctx context.Context, key Key, expect Expect, next Record) (current Record, err error)
}

// Expect is the condition of a [Store.Swap]: the record has this revision, or it is absent at a time. Make it with
// [AtRevision] or [AbsentAt].
type Expect struct {
	revision string
	absentAt int64
}

// AtRevision expects the stored record to have this revision.
func AtRevision(revision string) Expect { return Expect{revision: revision} }

// AbsentAt expects no record, or one whose ExpiresAt is set and not after t. It cuts t to the whole second.
func AbsentAt(t time.Time) Expect { return Expect{absentAt: t.Unix()} }

// Revision gives the revision expected; ok is false if absence is expected.
func (e Expect) Revision() (revision string, ok bool) { return e.revision, e.revision != "" }

// ExpiredBy gives the time of an expected absence in seconds since the epoch.
func (e Expect) ExpiredBy() int64 { return e.absentAt }

// Met reports whether a stored record meets the expectation. A store's own condition must agree with it.
func (e Expect) Met(stored Record) bool {
	if e.revision != "" {
		return stored.Revision == e.revision
	}
	return stored.State == StateAbsent || !stored.ExpiresAt.IsZero() && stored.ExpiresAt.Unix() <= e.absentAt
}

// A SkewMeter is a [Store] that can compare this machine's clock with its server's.
type SkewMeter interface {
	// ClockSkew is how far this machine's clock was ahead of the server's (negative: behind) at the last
	// call, to about a second; ok is false before the first one.
	ClockSkew() (skew time.Duration, ok bool)
}

// A Transaction writes a completed record together with the application's own writes: all of them or none.
type Transaction interface {
	// Swap follows the rules of [Store.Swap]. If the record is as expected but another write is refused, the error
	// wraps [ErrRejected]. [ErrConflict] refers only to the record: an earlier try may still have been committed.
	Swap(ctx context.Context, key Key, expect Expect, next Record) (current Record, err error)
	// Discard rolls back whatever Swap has not committed, even if ctx has ended. It is called once, however the run
	// ends, and Swap is not called afterwards.
	Discard(ctx context.Context)
}
