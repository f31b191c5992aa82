package compat_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
)

func TestItemsOf840291c8OpenWhole(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"payouts.json", "fallbacks.json", "fallbacks-same-key.json"} {
		wantItemsToOpenWhole(t, "840291c8/"+file)
	}
	wantItemsToOpenWhole(t, "840291c8/burst.json", burstRecordID)
}

func TestWaitsOf840291c8FinishWithOnePayment(t *testing.T) {
	t.Parallel()
	resumeEachWay(t, "840291c8/payouts.json", func(t *testing.T, p *pinnedPayouts, resume resumer) {
		p.lagsUntil = p.StoppedAt.Add(50 * time.Minute) // An old ordered message stored a wait with 18 minutes left.
		resume(p, t, p.lookup("pay", "book"), p.payAndBook)
		p.wantOutcomes(t, map[string]string{
			"waiting-paid": paidOnce, "waiting-unpaid": paidOnce, "found-late": paidOnce, "resent": paidOnce,
			"ordered-paid": paidOnce, "ordered-unpaid": paidOnce,
			"old-ordered-paid": paidOnce, "old-ordered-unpaid": paidOnce, "old-ordered-resent": paidOnce,
			"confirmed": "failed []", "confirming-unpaid": "failed []",
			// The search may have found the declined request itself, so an operator decides.
			"confirming-paid": "unknown [pay]",
		})
	})
}

// In each payout, the first bank had refused the step "pay", and the step "backup" had begun. That bank has recovered,
// so a handler that reached it again would pay there too.
func TestFallbacksOf840291c8FinishOnceUnderTheUnchangedHandler(t *testing.T) {
	t.Parallel()
	ids := []string{
		"running-paid", "running-unpaid", "unknown-paid", "unknown-unpaid", "lost-then-refused", "completed",
	}
	for file, prefix := range map[string]string{
		"fallbacks.json": "backup-", "fallbacks-same-key.json": "keyed-backup-",
	} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			resumeEachWay(t, "840291c8/"+file, func(t *testing.T, p *pinnedPayouts, resume resumer) {
				recovery := p.lookup("pay", "backup")
				if file == "fallbacks-same-key.json" {
					recovery, p.honorsKeys = dedupe.SameKey(dedupe.Forever), true
				}
				resume(p, t, recovery, p.fallBackWithStep)
				want := map[string]string{}
				for _, id := range ids {
					want[prefix+id] = "completed [backup]"
				}
				p.wantOutcomes(t, want)
			})
		})
	}
}

// fallBackWithStep is the handler from that commit's docs/steps.md. It stands for deployed code, so never update it.
func (p *pinnedPayouts) fallBackWithStep(ctx context.Context, op *dedupe.Operation) (string, error) {
	id, err := dedupe.Step(ctx, op, "pay", p.effect(op, "pay"))
	if err != nil && !errors.Is(err, dedupe.ErrDeclined) {
		id, err = dedupe.Step(ctx, op, "backup", p.effect(op, "backup"))
	}
	return id, err
}

// The search lags for longer than MaxSearchLag, so only the shared record keeps three payouts from being paid again.
func TestBurstOf840291c8HoldsItsPayoutsUntilTheSearchCatchesUp(t *testing.T) {
	t.Parallel()
	resumeEachWay(t, "840291c8/burst.json", func(t *testing.T, p *pinnedPayouts, resume resumer) {
		p.lagsUntil = p.StoppedAt.Add(2 * time.Hour)
		resume(p, t, p.lookup("pay", "book"), p.payAndBook)
		p.wantOutcomes(t, map[string]string{
			"burst-paid-1": paidOnce, "burst-paid-2": paidOnce, "burst-paid-3": paidOnce, "burst-during": paidOnce,
			"burst-unpaid-1": paidOnce, "burst-unpaid-2": paidOnce, "burst-unpaid-3": paidOnce, "burst-after": paidOnce,
		})
	})
}

func TestEveryStageOfABurstOf840291c8OpensWhole(t *testing.T) {
	t.Parallel()
	const path = "840291c8/burst-stages.json"
	rewritten, err := json.Marshal(readPinned[[]outage.Bursts](t, path))
	noError(t, err)
	var got any
	noError(t, json.Unmarshal(rewritten, &got))
	if diff := testdiff.Diff(got, readPinned[any](t, path)); diff != "" {
		t.Errorf("the rewritten stages differ %s", diff)
	}
}
