package firstrefund //nolint:testpackage // It runs the unexported worker.

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

func statusText(ctx context.Context, client *dedupe.Client, key string) (string, error) {
	status, err := dedupe.StatusOf[string](ctx, client, dedupe.Key{Operation: "refund", ID: key})
	if err != nil {
		return "", err
	}
	switch status.State {
	case dedupe.StateCompleted:
		return "We have sent your refund.", nil
	case dedupe.StateFailed: // No other state allows a new order.
		return "Your refund was not paid. You can request it again.", nil
	case dedupe.StateTerminated, dedupe.StatePartial, dedupe.StateDeclined:
		return "Please contact us.", nil
	case dedupe.StateNotSeen: // The message is still queued, or the record has expired.
		return "We have no news about your refund.", nil
	default:
		return "Your refund is on its way.", nil
	}
}

func TestOnlyACertainDeclineInvitesANewOrder(t *testing.T) {
	t.Parallel()
	for want, bank := range map[string]Bank{
		"We have sent your refund.":                           &fakeBank{},
		"Your refund was not paid. You can request it again.": &failingBank{},
		"Your refund is on its way.":                          &failingBank{timeouts: 1},
	} {
		cfg, w := config(bank), consumertest.New(t)
		cfg.Store = memstore.New()
		w.UseConfiguredStore = true
		w.Run(cfg, consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200}))
		client, err := dedupe.NewClient(cfg.Store, dedupe.Config{})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := statusText(t.Context(), client, "refund-17"); got != want || err != nil {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}
