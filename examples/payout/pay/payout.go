package pay

import (
	"context"
	"errors"
	"strconv"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

// A Payout is the body of a message.
type Payout struct {
	Account string `json:"account"`
	Cents   int64  `json:"cents"`
}

// Labels are stored with the claim. People and finders see them.
func (p Payout) Labels() map[string]string {
	return map[string]string{"account": p.Account, "cents": strconv.FormatInt(p.Cents, 10)}
}

// payout is the handler of the first operation. It ends when the bank has accepted or declined the transfer.
func (s *Service) payout(ctx context.Context, op *dedupe.Operation, p Payout) (string, error) {
	hold, err := dedupe.Step(ctx, op, "reserve", func(ctx context.Context, key string) (string, error) {
		return s.Wallet.Reserve(ctx, key, p)
	})
	if err != nil {
		return "", err
	}
	transfer, err := dedupe.Step(ctx, op, "transfer", func(ctx context.Context, key string) (string, error) {
		return s.Bank.Transfer(ctx, key, Order{Payout: p, PayoutKey: op.Key().ID, Hold: hold})
	})
	if errors.Is(err, dedupe.ErrDeclined) { // Only a decline proves that no money has left. A timeout does not.
		return "reversed", s.release(ctx, op, hold)
	}
	if err != nil {
		return "", err
	}
	watch := Watch{Transfer: transfer, Account: p.Account}
	return "accepted", outbox.Send(ctx, op, dedupe.Outgoing{To: s.WatchQueue, Key: op.Key().ID, Body: watch.body()})
}

// release gives the reserved money back to the customer.
func (s *Service) release(ctx context.Context, op *dedupe.Operation, hold string) error {
	_, err := dedupe.Step(ctx, op, "release", func(ctx context.Context, key string) (string, error) {
		return s.Wallet.Release(ctx, key, hold)
	})
	return err
}
