package dedupetest

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
)

// DeclineReason is the reason the provider gives for declining the payment in [HandlerSucceedingDespiteDecline].
const DeclineReason = "the card is closed"

// HandlerSucceedingDespiteDecline is a handler that returns success even though the provider declines its "pay" step.
// Tests use it to create a completed operation for which nothing was paid.
func HandlerSucceedingDespiteDecline(ctx context.Context, op *dedupe.Operation) (string, error) {
	_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
		return "", dedupe.Permanent(errors.New(DeclineReason))
	})
	if errors.Is(err, dedupe.ErrDeclined) {
		return "unpaid", nil
	}
	return "", err
}
