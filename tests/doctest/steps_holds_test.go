package doctest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
)

// This file tests the advice in examples/payout/README.md on holding money during a transfer.

// A heldPayout places a hold on the money and then transfers it. If the transfer is declined, it releases the hold.
type heldPayout struct {
	holds, transfers, releases keyLog
	declines                   int // number of upcoming transfers that the bank will decline
}

func (p *heldPayout) config() consumer.Config {
	return consumer.Config{
		Operation: "payout", Handler: consumer.JSON(p.handle),
		Recovery: reconcile.Lookup(maxLatency, reconcile.Step("reserve", p.holds.Find),
			reconcile.Step("transfer", p.transfers.Find), reconcile.Step("release", p.releases.Find)),
	}
}

func (p *heldPayout) handle(ctx context.Context, op *dedupe.Operation, _ Refund) (string, error) {
	hold, err := dedupe.Step(ctx, op, "reserve", func(_ context.Context, key string) (string, error) {
		return p.holds.execute(key)
	})
	if err != nil {
		return "", err
	}
	id, err := dedupe.Step(ctx, op, "transfer", func(_ context.Context, key string) (string, error) {
		if p.declines > 0 {
			p.declines--
			return "", dedupe.Permanent(errors.New("the account is frozen"))
		}
		return p.transfers.execute(key)
	})
	if errors.Is(err, dedupe.ErrDeclined) {
		return dedupe.Step(ctx, op, "release", func(ctx context.Context, key string) (string, error) {
			return p.releases.Book(ctx, key, hold)
		})
	}
	return id, err
}

func TestHoldIsNotReleasedAfterTransferTimeout(t *testing.T) {
	t.Parallel()
	p := &heldPayout{transfers: keyLog{loses: 1}}
	end := consumertest.New(t).Run(p.config(), refundMessage)
	if end != consumertest.Completed || len(p.transfers.keys) != 1 || len(p.releases.keys) != 0 {
		t.Errorf("got %s with %+v, want completed with one transfer and no release", end, p)
	}
}

// The bank would accept a second request, so only the stored decline prevents a transfer after the release.
func TestHoldIsEitherTransferredOrReleasedAfterEveryCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		p := &heldPayout{declines: 1}
		end := w.Run(p.config(), refundMessage)
		effects := len(p.transfers.keys) + len(p.releases.keys)
		ended := end == consumertest.Completed && effects == 1
		needsOperator := end == consumertest.Unknown && effects == 0
		if len(p.holds.keys) != 1 || (!ended && !needsOperator) {
			t.Errorf("got %s with %+v, want one hold, either closed exactly once or left for an operator", end, p)
		}
	})
}

func TestAcceptedTransferKeepsItsHoldAfterEveryCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		p := &heldPayout{}
		end := w.Run(p.config(), refundMessage)
		underLookup.wantOnce(t, end, len(p.holds.keys), len(p.transfers.keys))
		if len(p.releases.keys) != 0 {
			t.Errorf("got %d releases, want none", len(p.releases.keys))
		}
	})
}

func TestSecondOperationCapturesAHoldOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		delay    time.Duration // time between the poll and the webhook
		end      consumertest.Status
		captures int
	}{
		"webhook after the poll":   {time.Hour, consumertest.Completed, 1},
		"webhook after the window": {longerThanPayoutWindow, consumertest.DeadLettered, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			captures, w, createdAt := &keyLog{}, consumertest.New(t), time.Now()
			cfg := oneCallConfig(captures)
			cfg.Operation = "end-hold"
			cfg.Tenant = consumer.TenantAttribute("Tenant")
			w.Run(cfg, endHoldMessage(createdAt))
			time.Sleep(c.delay)
			end := w.Run(cfg, endHoldMessage(createdAt))
			if end != c.end || len(captures.keys) != c.captures {
				t.Errorf("%s: got %s with %d captures, want %s with %d",
					name, end, len(captures.keys), c.end, c.captures)
			}
		})
	}
}

func endHoldMessage(createdAt time.Time) queue.Message {
	return consumertest.Message("hold-1", Refund{Cents: 4200},
		"Tenant", "acme", "Operation-Created-At", createdAt.Format(time.RFC3339))
}
