package pay

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

// A Service requests payouts and follows them to their outcome. Set every field. Any number of processes may run one.
type Service struct {
	Table         Table
	Bank          Bank
	Dedupe        *dedupe.Client // on the worker's store, with a Sender
	QueueURL      string
	WebhookSecret []byte
	MaxLatency    time.Duration // the longest that an order can need to show in the bank's search
	Logger        *slog.Logger
}

// Request saves a new payout and enqueues its first try. After any error, it is safe to call again with the same id.
// It returns [ErrConflict] if a different payout has that id.
func (s *Service) Request(ctx context.Context, id, account string, cents int64) error {
	order := Order{PayoutID: id, Try: 1, Account: account, Cents: cents}
	if err := s.enqueue(ctx, order, 0); !errors.Is(err, ErrConflict) {
		return err
	}
	existing, err := s.Table.Get(ctx, id)
	if err != nil {
		return err
	}
	// A later try may have corrected the account.
	if existing.Cents != cents || (existing.Try == 1 && existing.Account != account) {
		return ErrConflict
	}
	return nil
}

// PayAgain enqueues the try after failedTry. It returns [ErrConflict] unless that try is the latest and has failed.
func (s *Service) PayAgain(ctx context.Context, id string, failedTry int, account string) error {
	p, err := s.Table.Get(ctx, id)
	if err != nil {
		return err
	}
	if p.Try != failedTry || p.Status != Failed {
		return ErrConflict
	}
	return s.enqueue(ctx, Order{PayoutID: id, Try: p.Try + 1, Account: account, Cents: p.Cents}, p.Version)
}

// enqueue commits a try's row and message together, if the row still has the given version.
func (s *Service) enqueue(ctx context.Context, o Order, version int) error {
	if o.PayoutID == "" || o.Account == "" || o.Cents <= 0 {
		return ErrInvalid
	}
	body, err := json.Marshal(o)
	if err != nil {
		return err
	}
	p := Payout{Order: o, Status: Requested, RequestedAt: time.Now(), Version: version}
	key := dedupe.Key{Operation: RequestOperation, ID: o.Key().ID}
	message := dedupe.OutboxMessage{To: s.QueueURL, Operation: Operation, Key: key.ID, Body: body}
	err = s.Table.SaveAndSend(ctx, p, key, message)
	if errors.Is(err, outbox.ErrDuplicate) || errors.Is(err, dedupe.ErrKeyReuse) {
		return ErrConflict
	}
	return err
}
