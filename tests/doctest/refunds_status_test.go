package doctest_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"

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
	case dedupe.StateFailed: // This is the only state in which a new request is safe.
		return "Your refund was not paid. You can request it again.", nil
	case dedupe.StateTerminated, dedupe.StatePartial, dedupe.StateDeclined:
		return "Please contact us.", nil
	case dedupe.StateNotSeen: // The message is still queued, the record has expired, or the key is wrong.
		return "We have no news about your refund.", nil
	default:
		return "Your refund is on its way.", nil
	}
}

func TestStatusSuggestsNewRequestOnlyAfterDefiniteDecline(t *testing.T) {
	t.Parallel()
	for want, bankErr := range map[string]error{
		"We have sent your refund.":                           nil,
		"Your refund was not paid. You can request it again.": dedupe.Permanent(errors.New("the charge is disputed")),
		"Your refund is on its way.":                          errors.New("timeout"),
	} {
		client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		pay := func(context.Context, string) (string, error) { return "re_1", bankErr }
		key := dedupe.Key{Operation: "refund", ID: "refund-17"}
		_, _ = dedupe.Do(t.Context(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				return dedupe.Step(ctx, op, "refund", pay)
			})
		if got, err := statusText(t.Context(), client, key.ID); got != want || err != nil {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}
