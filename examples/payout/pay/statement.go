package pay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/ops/compare"
)

// CompareStatement checks the bank's statement against the worker's records and the payouts table.
// The returned error lists every discrepancy.
func (s *Service) CompareStatement(ctx context.Context, from, to time.Time) error {
	transfers, err := s.Bank.Statement(ctx, from, to)
	if err != nil {
		return fmt.Errorf("read the statement: %w", err)
	}
	var problems []error
	statement := compare.Statement{
		Scope: compare.Scope{Operation: Operation}, From: from, To: to, MaxLatency: s.MaxLatency,
	}
	for i, t := range transfers {
		// Include failed transfers too, because a record shows only that a transfer was ordered, not that it was paid.
		line := compare.StatementLine{Number: i + 1, Reference: t.Reference, ID: t.ID}
		statement.Lines = append(statement.Lines, line)
		problems = append(problems, s.compareWithTable(ctx, t))
	}
	comparison, err := compare.Run(ctx, s.Dedupe, statement)
	for _, d := range comparison.Discrepancies {
		problem := fmt.Errorf("%s: order %q", d.Kind, d.Key.ID)
		for _, line := range d.Lines {
			problem = fmt.Errorf("%w, transfer %s", problem, line.ID)
		}
		problems = append(problems, problem)
	}
	return errors.Join(append(problems, err)...)
}

// compareWithTable checks t against the payouts table for errors that the records cannot reveal: a wrong amount,
// account or outcome.
func (s *Service) compareWithTable(ctx context.Context, t AcceptedTransfer) error {
	p, err := s.load(ctx, t.PayoutID)
	if err != nil {
		return fmt.Errorf("transfer %s: %w", t.ID, err)
	}
	// The row stores only the latest try's account, so for earlier tries compare just the amount.
	if t.Cents != p.Cents || (t.Try >= p.Try && t.Order != p.Order) {
		return fmt.Errorf("order %q has a different amount, account or try at the bank than in the table", t.Key().ID)
	}
	recorded := p.Status
	if t.Try < p.Try || p.Status == Closed {
		recorded = Failed
	}
	if recorded != Paid && recorded != Failed {
		return nil // The payout is still open, so Poll is tracking it.
	}
	if t.Status == Pending { // The transfer may have finished since the statement was generated.
		current, err := s.Bank.Get(ctx, t.ID)
		if err != nil {
			return fmt.Errorf("read transfer %s: %w", t.ID, err)
		}
		t.Status = current.Status
	}
	if t.Status != recorded {
		return fmt.Errorf("order %q is %s at the bank, but %s in the table", t.Key().ID, t.Status, recorded)
	}
	return nil
}
