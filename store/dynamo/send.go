package dynamo

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// SendTx commits your writes and the messages in one TransactWriteItems, and then sends the messages with
// [outbox.Flush]. It returns nil if the transaction is committed, even if sending fails. Run an [outbox.Relay] for that
// case, and in case the process dies. Inside a handler, use [Together] and [outbox.Send] instead.
//
// key names this piece of work. If it was used within the ledger's window, nothing is written. The error then wraps
// [outbox.ErrDuplicate], or [dedupe.ErrKeyReuse] if the messages differ. So it is safe to call SendTx again after any
// error. [Store.SwapWith] describes the other errors and the limits.
func SendTx(
	ctx context.Context, l *dedupe.Ledger, writes []types.TransactWriteItem,
	key store.Key, messages ...store.Outgoing,
) error {
	t, err := transactorOf((*engine.Ledger)(l).Store())
	if err != nil {
		return err
	}
	err = outbox.Stage(ctx, l, key, messages, func(expect store.Expect, next store.Record) (store.Record, error) {
		return t.SwapWith(ctx, key, expect, next, writes)
	})
	if err != nil {
		return fmt.Errorf("dynamo: send: %w", err)
	}
	if outbox.Flush(ctx, l, key) != nil {
		(*engine.Ledger)(l).Config().Logger.WarnContext(ctx, "committed messages are left to the relay", "key", key)
	}
	return nil
}
