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
	case dedupe.StateDeclined: // This handler pays in no other way, so a new request is safe.
		return "The bank declined your refund. You can request it again.", nil
	case dedupe.StateFailed:
		return "Your refund was not paid. You can request it again.", nil
	case dedupe.StateTerminated, dedupe.StatePartial:
		return "Please contact us.", nil
	case dedupe.StateNotSeen: // The message is still queued, the record has expired, or the key is wrong.
		return "We have no news about your refund.", nil
	default:
		if status.NeedsOperator {
			return "Your refund is delayed, and needs a check by our staff.", nil
		}
		if at := status.NextAttemptAt; !at.IsZero() {
			return "Your refund is delayed. We expect to try again at " + at.Format("15:04 MST") + ".", nil
		}
		return "Your refund is on its way.", nil
	}
}

func TestStatusSuggestsNewRequestOnlyAfterDefiniteDecline(t *testing.T) {
	t.Parallel()
	decline := dedupe.Permanent(errors.New("charge_disputed"))
	for _, c := range []struct {
		bankErr error
		catches bool
		want    string
	}{
		{nil, true, "We have sent your refund."},
		{decline, true, "The bank declined your refund. You can request it again."},
		{decline, false, "Your refund was not paid. You can request it again."},
		{errors.New("timeout"), true, "Your refund is delayed, and needs a check by our staff."},
		{dedupe.NotCommitted(errors.New("refused")), true, "Your refund is on its way."},
	} {
		client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		pay := func(context.Context, string) (string, error) { return "re_1", c.bankErr }
		key := dedupe.Key{Operation: "refund", ID: "refund-17"}
		_, _ = dedupe.Do(t.Context(), client, key, []byte(`{}`), dedupe.AtMostOnce(),
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				id, err := dedupe.Step(ctx, op, "refund", pay)
				if c.catches && errors.Is(err, dedupe.ErrDeclined) {
					return "", nil
				}
				return id, err
			})
		if got, err := statusText(t.Context(), client, key.ID); got != c.want || err != nil {
			t.Errorf("got %q and %v, want %q", got, err, c.want)
		}
	}
}
