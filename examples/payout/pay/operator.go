package pay

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// Close ends a payout permanently. An operator may pay it in another way only after Close has returned nil.
// It returns [ErrConflict] unless try is the latest, and has failed or was terminated without a transfer that can pay.
// A second call gets [ErrConflict] too, so that two operators cannot both pay.
func (s *Service) Close(ctx context.Context, id string, try int) error {
	p, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	if p.Try != try || (p.Status != Failed && p.Status != Requested) {
		return ErrConflict
	}
	if p.Status == Requested {
		if err := s.requireTerminatedUnpaid(ctx, p); err != nil {
			return err
		}
	}
	p.Status = Closed
	return s.save(ctx, p)
}

// requireTerminatedUnpaid also asks the bank, because the terminated record may have replaced an expired one.
func (s *Service) requireTerminatedUnpaid(ctx context.Context, p Payout) error {
	if err := s.requirePhase(ctx, p, dedupe.PhaseTerminated); err != nil {
		return err
	}
	const maxBankClockSkew = time.Hour
	transfers, err := s.Bank.Statement(ctx, p.RequestedAt.Add(-maxBankClockSkew), time.Now())
	if err != nil {
		return fmt.Errorf("read the statement: %w", err)
	}
	for _, t := range transfers {
		if t.PayoutID == p.PayoutID && t.Status != Failed {
			return fmt.Errorf("%w: transfer %s is %s", ErrConflict, t.ID, t.Status)
		}
	}
	return nil
}

// AttachTransfer lets an operator name the transfer of a requested payout, if the record has no id or a wrong one.
// The bank must confirm that the transfer belongs to the current try.
func (s *Service) AttachTransfer(ctx context.Context, id, transferID string) error {
	p, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	if p.Status != Requested {
		return ErrConflict
	}
	p.Status = Pending
	p.TransferID = transferID
	if err := s.readTransferOutcome(ctx, &p); err != nil {
		return err
	}
	return s.save(ctx, p)
}
