package dynamo

import (
	"context"
	"fmt"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// Tx adds your writes to the transaction that marks the operation as completed. Call it from the handler, once or
// several times, and don't modify the writes afterward. There can be 99 writes in all, with at most one per item. Tx
// doesn't check these limits, so check them before you pay. If the handler returns an error, none of the writes are
// applied.
//
//	err := dynamo.Tx(op, types.TransactWriteItem{Update: addToBalance})
//
// If these writes are the handler's only side effect, set [dedupe.Config].Transactional. They then take effect exactly
// once, even with [dedupe.AtLeastOnce].
//
// If the handler also calls a provider, keep the recovery strategy that you chose for that provider, leave
// Transactional unset, and call Tx after the last step. See docs/steps.md.
//
// DynamoDB evaluates the writes only after the handler has returned, so handle a failed condition with
// [dedupe.Operation.OnRejected]. Tx itself fails with [store.ErrMisconfigured] unless the client's store is or embeds a
// [*Store].
func Tx(op *dedupe.Operation, writes ...types.TransactWriteItem) error {
	return op.CompleteWith(func(records store.Store, current store.Transaction) (store.Transaction, error) {
		t, err := transactionalStoreOf(records)
		if err != nil {
			return nil, err
		}
		earlier, ok := current.(pendingTransaction)
		if !ok && current != nil {
			return nil, fmt.Errorf("%w: the operation already has a transaction of type %T",
				store.ErrMisconfigured, current)
		}
		return pendingTransaction{t, slices.Concat(earlier.writes, writes)}, nil
	})
}

// A transactionWriter is a [Store] or a wrapper that forwards [Store.CompareAndSwapWith].
type transactionWriter interface {
	CompareAndSwapWith(
		ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		writes []types.TransactWriteItem,
	) (current store.Record, err error)
}

func transactionalStoreOf(records store.Store) (transactionWriter, error) {
	if t, ok := records.(transactionWriter); ok {
		return t, nil
	}
	return nil, engine.Misconfigured(fmt.Sprintf("the store %T cannot commit DynamoDB writes; "+
		"use a *dynamo.Store, or a wrapper that embeds *dynamo.Store in place of store.Store", records))
}

// A pendingTransaction is a [store.Transaction] that buffers a handler's writes until the operation completes.
type pendingTransaction struct {
	store  transactionWriter
	writes []types.TransactWriteItem
}

func (t pendingTransaction) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return t.store.CompareAndSwapWith(ctx, key, expect, next, t.writes)
}

// Discard is a no-op, because nothing is sent to DynamoDB until CompareAndSwap is called.
func (pendingTransaction) Discard(context.Context) {}

// SendTx commits your writes and the messages in one transaction, and then sends the messages. It returns nil once the
// transaction is committed, even if sending fails, so also run an [outbox.Relay]. Inside a handler, use [Tx] and
// [outbox.Send] instead.
//
// Each message needs a Key, usually key.ID, for the receiving worker to claim. Set the message's Operation to that
// worker's operation name, and use a different name for key.Operation so that the producer and the worker don't share a
// record.
//
// key is the transaction's idempotency key, so it is safe to call SendTx again after any error. If key was already used
// within the client's Window, nothing is committed and the error wraps [outbox.ErrDuplicate], [dedupe.ErrKeyReuse] (if
// the messages differ in To, Operation, Key, Group or Body) or [dedupe.ErrTerminated]. See [outbox.Stage] and
// [Store.CompareAndSwapWith] for other errors and limits.
func SendTx(
	ctx context.Context, client *dedupe.Client, writes []types.TransactWriteItem,
	key store.Key, messages ...store.OutboxMessage,
) error {
	t, err := transactionalStoreOf(engine.FromClient(client).Store())
	if err != nil {
		return err
	}
	err = outbox.Stage(ctx, client, key, messages,
		func(expect store.Precondition, next store.Record) (store.Record, error) {
			return t.CompareAndSwapWith(ctx, key, expect, next, writes)
		})
	if err != nil {
		return fmt.Errorf("dynamo: send: %w", err)
	}
	if err := outbox.Flush(ctx, client, key); err != nil {
		eng := engine.FromClient(client)
		eng.Config().Logger.WarnContext(ctx, "failed to send committed messages; leaving them for the outbox relay",
			"operation", key.Operation, eng.KeyLogAttr(key), "err", err)
	}
	return nil
}
