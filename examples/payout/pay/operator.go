package pay

import (
	"context"
	"fmt"
)

// Close permanently closes a payout so that the operator can pay it some other way. It returns [ErrConflict] unless try
// is the latest try, has the status Failed or Requested, and can no longer result in a payment.
//
// Only one call succeeds, so two operators cannot both pay. However, a call that returns an error may still have closed
// the payout if the database's response was lost. Call Close again to find out: if the payout is closed, the error
// names the operator who closed it.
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

// AttachTransfer lets an operator link an open payout to its transfer when the record's transfer ID is missing or
// wrong. It fails unless the bank confirms that the transfer belongs to the current try.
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
