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

// Tx commits your writes in one transaction with the operation's completion. Call it in the handler, once or several
// times. If the handler returns an error, nothing is written.
//
//	err := dynamo.Tx(op, types.TransactWriteItem{Update: addToBalance})
//
// If these writes are the handler's only side effect, set [dedupe.Config].Transactional. [dedupe.AtLeastOnce] is then
// exactly once.
//
// If the handler also calls a provider, keep that provider's recovery, leave Transactional unset, and call Tx after the
// last step. See docs/side-effects.md.
//
// DynamoDB evaluates the writes only after the handler has returned, so handle a failed condition with
// [dedupe.Operation.OnRejected]. Tx itself fails with [store.ErrMisconfigured] unless the client's store is or embeds a
// [*Store].
func Tx(op *dedupe.Operation, writes ...types.TransactWriteItem) error {
	return op.CompleteWith(func(records store.Store, soFar store.Transaction) (store.Transaction, error) {
		t, err := transactionalStoreOf(records)
		if err != nil {
			return nil, err
		}
		earlier, ok := soFar.(pendingTransaction)
		if !ok && soFar != nil {
			return nil, fmt.Errorf("%w: the operation already has a transaction of type %T",
				store.ErrMisconfigured, soFar)
		}
		return pendingTransaction{t, slices.Concat(earlier.writes, writes)}, nil
	})
}

// A transactionWriter is a [Store], or a wrapper that passes [Store.CompareAndSwapWith] on.
type transactionWriter interface {
	CompareAndSwapWith(
		ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		with []types.TransactWriteItem,
	) (current store.Record, err error)
}

func transactionalStoreOf(records store.Store) (transactionWriter, error) {
	if t, ok := records.(transactionWriter); ok {
		return t, nil
	}
	return nil, engine.Misconfigured(fmt.Sprintf("the store %T cannot commit DynamoDB writes; "+
		"use a *dynamo.Store, or a wrapper that embeds *dynamo.Store in place of store.Store", records))
}

// A pendingTransaction is a [store.Transaction]: the writes that wait for the operation's completion.
type pendingTransaction struct {
	store  transactionWriter
	writes []types.TransactWriteItem
}

func (t pendingTransaction) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return t.store.CompareAndSwapWith(ctx, key, expect, next, t.writes)
}

// Discard has nothing to do, because only CompareAndSwap calls DynamoDB.
func (pendingTransaction) Discard(context.Context) {}

// SendTx commits your writes and the messages in one transaction, and then sends the messages. It returns nil once the
// transaction is committed, even if sending fails, so also run an [outbox.Relay]. Inside a handler, use [Tx] and
// [outbox.Send] instead.
//
// Each message needs a Key, which its worker claims: usually key.ID. Set its Operation to the worker's operation name,
// and give key a different one, so that producer and worker don't share a record.
//
// key names this transaction, so it is safe to call SendTx again after any error. If key was used within the client's
// Window, nothing is written. The error then wraps [outbox.ErrDuplicate], or [dedupe.ErrKeyReuse] if the messages
// differ, or [dedupe.ErrTerminated]. See [outbox.Stage] and [Store.CompareAndSwapWith] for the other errors and the
// limits.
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
		eng.Config().Logger.WarnContext(ctx, "committed messages are left to the relay",
			"operation", key.Operation, eng.KeyLogAttr(key), "err", err)
	}
	return nil
}
