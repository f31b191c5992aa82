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

// maxOrderAge must be shorter than the dedupe window, which is 29 days by default. After that, a try's record may have
// expired, and a late message may have created a new one that knows nothing of the transfer.
const maxOrderAge = 28 * 24 * time.Hour

// printableID matches your ids of payouts, owners, accounts and operators.
var printableID = regexp.MustCompile(`^[!-~]{1,128}$`)

// A Service requests payouts and follows them to their outcome. Any number of processes may run one.
type Service struct {
	Table         Table
	Bank          Bank
	Dedupe        *dedupe.Client // on the worker's store, with a Sender
	QueueURL      string
	WebhookSecret []byte
	MaxLatency    time.Duration // the longest that an order can need to show in the bank's search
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

// PayAgain enqueues the try after failedTry. It returns [ErrConflict] unless that try is the latest, has failed,
// and has a record that no operator has overruled. Another owner's payout is [ErrNotFound].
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

// enqueue commits a try's row and message together, if the row still has the given version.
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
	if !isValidID(id) { // The database's own error would look like an outage.
		return Payout{}, ErrInvalid
	}
	p, err := s.Table.Get(ctx, id)
	if err != nil {
		return p, fmt.Errorf("read the payout: %w", err)
	}
	return p, nil
}

func (s *Service) save(ctx context.Context, p Payout) error {
	if p.Status == Failed || p.Status == Closed { // Both allow another payment.
		if err := s.requireUnpaid(ctx, p); err != nil {
			return err
		}
	}
	if err := s.Table.Save(ctx, p); err != nil {
		return fmt.Errorf("save the payout as %s: %w", p.Status, err)
	}
	return nil
}

// requireUnpaid returns [ErrConflict] if an order may be on its way to the bank, or the bank has a transfer that has
// not failed. A worker that starts later changes the row's version, so the caller's write fails.
func (s *Service) requireUnpaid(ctx context.Context, p Payout) error {
	if s.MaxLatency <= 0 { // It would turn off the wait below.
		return errors.New("set Service.MaxLatency to the worker's value")
	}
	order, err := dedupe.StatusOf[string](ctx, s.Dedupe, p.Key())
	if err != nil {
		return fmt.Errorf("read the order's status: %w", err)
	}
	if order.State != dedupe.StateNotSeen && order.EndedAt.IsZero() {
		return fmt.Errorf("%w: its order is still %s", ErrConflict, order.State)
	}
	// Twice the latency leaves a margin, because EndedAt comes from another machine's clock.
	if wait := time.Until(order.EndedAt.Add(2 * s.MaxLatency)); wait > 0 {
		return fmt.Errorf("%w: the bank may not show its order yet, so retry in %s", ErrConflict, wait)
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
