package dedupetest

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
)

// DeclineReason is the provider's reason in [HandlerSucceedingDespiteDecline].
const DeclineReason = "the card is closed"

// HandlerSucceedingDespiteDecline is a handler whose provider call, the step "pay", is declined, and which succeeds all
// the same. It gives tests an operation that is completed although nothing was paid.
func HandlerSucceedingDespiteDecline(ctx context.Context, op *dedupe.Operation) (string, error) {
	_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
		return "", dedupe.Permanent(errors.New(DeclineReason))
	})
	if errors.Is(err, dedupe.ErrDeclined) {
		return "unpaid", nil
	}
	return "", err
}
