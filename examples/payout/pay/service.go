package pay

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

// maxOrderAge is the age beyond which an order's record is no longer trusted. It must be shorter than the dedupe window
// (29 days by default). After the window, the record may have expired, and a late message may have created a new one
// with no trace of the transfer.
const maxOrderAge = 28 * 24 * time.Hour

// printableID matches valid payout, owner, account and operator IDs.
var printableID = regexp.MustCompile(`^[!-~]{1,128}$`)

// A Service requests payouts and tracks them until their outcome is known. It is safe to run in multiple processes.
type Service struct {
	Table         Table
	Bank          Bank
	Dedupe        *dedupe.Client // must use the same store as the worker and have a Sender
	QueueURL      string
	WebhookSecret []byte
	MaxLatency    time.Duration // the longest an order can take to appear in the bank's search results
	Logger        *slog.Logger  // the only optional field
}

// Request saves a new payout and enqueues its first try. After any error, it is safe to call again with the same id.
// It returns [ErrConflict] if a different payout has that id.
func (s *Service) Request(ctx context.Context, owner, id, account string, cents int64) error {
	order := Order{PayoutID: id, Try: 1, Account: account, Cents: cents}
	if err := s.enqueue(ctx, owner, order, 0); !errors.Is(err, ErrConflict) {
		return err
	}
	existing, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	// A later try may have corrected the account.
	if existing.Owner != owner || existing.Cents != cents || (existing.Try == 1 && existing.Account != account) {
		return ErrConflict
	}
	return nil
}

// PayAgain enqueues a new try for a failed payout. It returns [ErrConflict] unless failedTry is the latest try, it has
// failed, and no operator has overridden its record. It returns [ErrNotFound] if the payout belongs to someone else.
func (s *Service) PayAgain(ctx context.Context, owner, id string, failedTry int, account string) error {
	p, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	if p.Owner != owner {
		return ErrNotFound
	}
	if p.Try != failedTry || p.Status != Failed || time.Since(p.RequestedAt) > maxOrderAge {
		return ErrConflict
	}
	expected := dedupe.StateFailed // The bank declined the order.
	if p.TransferID != "" {
		expected = dedupe.StateCompleted // The bank accepted the order, but the transfer later failed.
	}
	if err := s.requireState(ctx, p, expected); err != nil { // An operator may have paid by hand.
		return err
	}
	if err := s.requireUnpaid(ctx, p); err != nil {
		return err
	}
	return s.enqueue(ctx, owner, Order{PayoutID: id, Try: p.Try + 1, Account: account, Cents: p.Cents}, p.Version)
}

// enqueue commits a try's row and message in one transaction, provided that the row still has the given version.
func (s *Service) enqueue(ctx context.Context, owner string, o Order, version int) error {
	if !isValidID(o.PayoutID) || !printableID.MatchString(owner) || !printableID.MatchString(o.Account) ||
		o.Cents <= 0 {
		return ErrInvalid
	}
	body, err := json.Marshal(o)
	if err != nil {
		return fmt.Errorf("encode the order: %w", err)
	}
	p := Payout{Order: o, Owner: owner, Status: Requested, RequestedAt: time.Now(), Version: version}
	key := dedupe.Key{Operation: RequestOperation, ID: o.Key().ID}
	message := dedupe.OutboxMessage{To: s.QueueURL, Operation: Operation, Key: key.ID, Body: body}
	err = s.Table.SaveAndSend(ctx, p, key, message)
	if errors.Is(err, outbox.ErrDuplicate) || errors.Is(err, dedupe.ErrKeyReuse) {
		return ErrConflict
	}
	if err != nil {
		return fmt.Errorf("enqueue try %d: %w", o.Try, err)
	}
	return nil
}

func isValidID(id string) bool {
	return printableID.MatchString(id) && Order{PayoutID: id}.Key().Validate() == nil
}

func (s *Service) load(ctx context.Context, id string) (Payout, error) {
	if !isValidID(id) { // Validate first, because a database error caused by a bad ID would look like an outage.
		return Payout{}, ErrInvalid
	}
	p, err := s.Table.Get(ctx, id)
	if err != nil {
		return p, fmt.Errorf("read the payout: %w", err)
	}
	return p, nil
}

func (s *Service) save(ctx context.Context, p Payout) error {
	if p.Status == Failed || p.Status == Closed { // Either status allows the payout to be paid again.
		if err := s.requireUnpaid(ctx, p); err != nil {
			return err
		}
	}
	if err := s.Table.Save(ctx, p); err != nil {
		return fmt.Errorf("save the payout as %s: %w", p.Status, err)
	}
	return nil
}

// requireUnpaid returns [ErrConflict] if an order may be on its way to the bank, or if the bank has a transfer that has
// not failed. A worker that starts after this check increments the row's version, which makes the caller's write fail.
func (s *Service) requireUnpaid(ctx context.Context, p Payout) error {
	if s.MaxLatency <= 0 { // Without MaxLatency, the waiting period below would be skipped.
		return errors.New("set Service.MaxLatency to the worker's value")
	}
	order, err := dedupe.StatusOf[string](ctx, s.Dedupe, p.Key())
	if err != nil {
		return fmt.Errorf("read the order's status: %w", err)
	}
	if order.State != dedupe.StateNotSeen && order.EndedAt.IsZero() {
		return fmt.Errorf("%w: its order is still %s", ErrConflict, order.State)
	}
	// Wait for twice the latency as a safety margin, because EndedAt comes from another machine's clock.
	if wait := time.Until(order.EndedAt.Add(2 * s.MaxLatency)); wait > 0 {
		return fmt.Errorf("%w: the bank may not show the order yet; retry in %s", ErrConflict, wait)
	}
	transfers, err := s.Bank.List(ctx, p.PayoutID)
	if err != nil {
		return fmt.Errorf("list the payout's transfers: %w", err)
	}
	for _, t := range transfers {
		if t.Status != Failed {
			return fmt.Errorf("%w: transfer %s is %s", ErrConflict, t.ID, t.Status)
		}
	}
	return nil
}

// requireState returns [ErrConflict] unless the record of the current try is in the expected state.
func (s *Service) requireState(ctx context.Context, p Payout, expected dedupe.State) error {
	order, err := dedupe.StatusOf[string](ctx, s.Dedupe, p.Key())
	if err != nil {
		return fmt.Errorf("read the order's status: %w", err)
	}
	if order.State != expected {
		return fmt.Errorf("%w: its order is %s, not %s", ErrConflict, order.State, expected)
	}
	return nil
}

func (s *Service) logger() *slog.Logger { return cmp.Or(s.Logger, slog.Default()) }
