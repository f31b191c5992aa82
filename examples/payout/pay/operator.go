package pay

import (
	"context"
	"fmt"
)

// Close ends a payout permanently, so that the operator can pay it in another way.
// It returns [ErrConflict] unless try is the latest, is failed or requested, and can no longer pay.
//
// Only one call succeeds, so that two operators cannot both pay. But a call that returns an error may have closed the
// payout, if the database's response was lost. Call it again: the error then names the operator who has closed it.
func (s *Service) Close(ctx context.Context, id string, try int, operator string) error {
	if !printableID.MatchString(operator) {
		return ErrInvalid
	}
	p, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	if p.Status == Closed {
		return fmt.Errorf("%w: it was closed by %s", ErrConflict, p.ClosedBy)
	}
	if p.Try != try || (p.Status != Failed && p.Status != Requested) {
		return ErrConflict
	}
	p.Status = Closed
	p.ClosedBy = operator
	return s.save(ctx, p)
}

// AttachTransfer lets an operator name the transfer of an open payout, if the record has no id or a wrong one.
// The bank must confirm that the transfer belongs to the current try.
func (s *Service) AttachTransfer(ctx context.Context, id, transferID string) error {
	p, err := s.load(ctx, id)
	if err != nil {
		return err
	}
	if !p.IsOpen() {
		return ErrConflict
	}
	p.Status = Pending
	p.TransferID = transferID
	if err := s.readTransferOutcome(ctx, &p); err != nil {
		return err
	}
	return s.save(ctx, p)
}
