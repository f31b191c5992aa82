package pay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

const (
	pollInterval   = 5 * time.Minute
	refreshTimeout = 10 * time.Second // keeps one hung request from blocking the poll
	listTimeout    = time.Minute
	maxProblems    = 20 // limits the size of Poll's error, because an outage affects every open payout

	// A payout is overdue if it is still Requested or Pending, respectively, this long after it was requested.
	maxRequestedAge = time.Hour
	maxPendingAge   = 5 * 24 * time.Hour
)

// Refresh brings a payout's status up to date. It never moves money, so it is safe to call at any time. It returns
// [ErrConflict] if the row was changed concurrently, or if a try that appears to have failed could still be paid.
func (s *Service) Refresh(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	stored, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	p := stored
	if p.Status == Requested {
		if err := s.readOrderOutcome(ctx, &p); err != nil {
			return err
		}
	}
	if p.Status == Pending || p.Status == Paid { // Even a paid transfer can be returned later.
		if err := s.readTransferOutcome(ctx, &p); err != nil {
			return err
		}
	}
	if p.Status == stored.Status {
		return nil
	}
	return s.save(ctx, p)
}

// readOrderOutcome copies the bank's response from the worker's record into p, if there is one yet.
func (s *Service) readOrderOutcome(ctx context.Context, p *Payout) error {
	order, err := dedupe.StatusOf[string](ctx, s.Dedupe, p.Key())
	if err != nil {
		return fmt.Errorf("read the order's record: %w", err)
	}
	switch {
	case order.State == dedupe.StateFailed: // Only this state proves that nothing was paid.
		p.Status = Failed
	case order.ProviderIDs[Operation] != "":
		p.Status = Pending
		p.TransferID = order.ProviderIDs[Operation]
	}
	return nil
}

// readTransferOutcome copies the transfer's outcome from the bank into p, if there is one yet.
func (s *Service) readTransferOutcome(ctx context.Context, p *Payout) error {
	transfer, err := s.Bank.Get(ctx, p.TransferID)
	if err != nil {
		return fmt.Errorf("read transfer %s: %w", p.TransferID, err)
	}
	if transfer.Order != p.Order { // An operator may have entered a wrong id.
		return fmt.Errorf("transfer %s belongs to another order", p.TransferID)
	}
	if transfer.Status == Paid || transfer.Status == Failed {
		p.Status = transfer.Status
	}
	return nil
}

// Poll refreshes every open payout. The returned error lists up to maxProblems payouts that are overdue or could not be
// refreshed.
func (s *Service) Poll(ctx context.Context) error {
	listCtx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	ids, err := s.Table.ListOpen(listCtx)
	if err != nil {
		return fmt.Errorf("list the open payouts: %w", err)
	}
	var problems []error
	for _, id := range ids {
		if err := s.pollOne(ctx, id); err != nil {
			problems = append(problems, fmt.Errorf("payout %s: %w", id, err))
		}
	}
	if more := len(problems) - maxProblems; more > 0 {
		problems = append(problems[:maxProblems], fmt.Errorf("and %d more", more))
	}
	return errors.Join(problems...)
}

func (s *Service) pollOne(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if err := s.Refresh(ctx, id); err != nil && !errors.Is(err, ErrConflict) {
		return err
	}
	p, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	age := time.Since(p.RequestedAt)
	if (p.Status == Requested && age > maxRequestedAge) || (p.Status == Pending && age > maxPendingAge) {
		return fmt.Errorf("overdue: try %d is still %s", p.Try, p.Status)
	}
	return nil
}

func (s *Service) pollPeriodically(ctx context.Context) {
	for ctx.Err() == nil {
		if err := s.Poll(ctx); err != nil && ctx.Err() == nil {
			s.logger().ErrorContext(ctx, "payouts need attention", "err", err)
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
		}
	}
}
