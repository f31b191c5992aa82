package dedupe

import (
	"context"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// An Operation is a handler's view of its claim. It is safe for concurrent use until the handler returns.
type Operation engine.Operation

func (op *Operation) engine() *engine.Operation { return (*engine.Operation)(op) }

// Key is the operation's key. Store it with your business record, to recognise duplicates after the window has ended.
func (op *Operation) Key() Key { return op.engine().Key() }

// Attempt is the number of this attempt, from 1.
func (op *Operation) Attempt() int { return op.engine().Attempt() }

// Fence rises with every claim of the key. A downstream system can stop a stale worker by refusing lower fences.
func (op *Operation) Fence() int64 { return op.engine().Fence() }

// A Step is one effect of an operation: see [Operation.Begin].
type Step struct{ name, key string }

// Name is the name given to Begin.
func (s Step) Name() string { return s.name }

// Key is the idempotency key for the provider: see [store.Record.DownstreamKey].
func (s Step) Key() string { return s.key }

// Begin marks in the record that an effect comes next. Call it right before the effect, and pass the step's key to the
// provider. The same name gives the same step. Begin costs one write (none in mode Rerun), which also renews the lease.
//
// After an error, do not perform the effect. The error wraps [ErrLeaseLost], [ErrLeaseExpired], or the context's or the
// store's error. In mode Rerun, it wraps [ErrSetup] unless [Config].DownstreamMemory is set.
func (op *Operation) Begin(ctx context.Context, step string) (Step, error) {
	key, err := op.engine().Begin(ctx, step)
	if err != nil {
		return Step{}, err
	}
	return Step{name: step, key: key}, nil
}

// Undone says that a step had no effect and never will, for example because the provider refused it.
// It costs no call: the next write carries it.
//
// If you compensated a step, begin its retry under another name. The same name has the same downstream key, so the
// provider would only repeat its old answer.
func (op *Operation) Undone(step Step) { op.engine().Undone(step.name) }

// OnRejected decides what happens if the store refuses one of the application's writes in the completion's transaction.
// f gets an error that wraps [store.ErrRejected]. It returns the error that counts as the handler's, such as
// Permanent(err).
//
// Without f, or if f returns nil, the rejection is a plain error, and mode [Rerun] retries the operation.
// If an existing item should count as success, use a write without a condition.
func (op *Operation) OnRejected(f func(err error) error) { op.engine().OnRejected(f) }

// CompleteWith makes the completion part of a transaction. It is for stores: handlers call dynamo.Together or
// postgres.Tx.
//
// It calls join at once, under a lock, so join must not use op. join gets the ledger's store and the transaction
// so far (nil at first), and returns the transaction to use. If the handler fails, the transaction is discarded.
func (op *Operation) CompleteWith(join func(store.Store, store.Transaction) (store.Transaction, error)) error {
	return op.engine().CompleteWith(join)
}
