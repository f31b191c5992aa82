package telemetry_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/store"
)

func TestEachDeclineCountsOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before, after string        // optional successful steps before and after the declined one
		firstErr      error         // error returned by the first attempt
		outage        time.Duration // how long the store fails to record completions
		completions   float64
	}{
		"caught":                        {completions: 1},
		"caught after a completed step": {before: "reserve", completions: 1},
		"replayed by a retry":           {firstErr: dedupe.NotCommitted(errors.New("later")), completions: 1},
		"recorded after an outage":      {outage: time.Minute, completions: 1},
		"returned":                      {firstErr: dedupe.Permanent(dedupe.ErrDeclined)},
		"followed by a fallback":        {after: "voucher"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			handle := func(ctx context.Context, op *dedupe.Operation, _ refund) (string, error) {
				completeStep(ctx, op, c.before)
				value, err := dedupetest.HandlerSucceedingDespiteDecline(ctx, op)
				completeStep(ctx, op, c.after)
				if op.Attempt() == 1 {
					err = c.firstErr
				}
				return value, err
			}
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, telemetry.Config{})
				h.store = noCompletions{h.store, time.Now().Add(c.outage)}
				for range 2 {
					h.queue.Send(message("a", `{"amount":1}`))
					h.work(2*time.Minute, handle, consumer.Config{})
				}
				steps, completions := h.sum("claimonce.declined.steps"), h.sum("claimonce.declined.completions")
				if steps != 1 || completions != c.completions {
					t.Errorf("got %v steps and %v completions, want 1 and %v", steps, completions, c.completions)
				}
			})
		})
	}
}

func completeStep(ctx context.Context, op *dedupe.Operation, name string) {
	if name != "" {
		_, _ = dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) { return "id", nil })
	}
}

// noCompletions is a store that fails to write completed records until the given time. Lease renewals still succeed.
type noCompletions struct {
	store.Store

	until time.Time
}

func (c noCompletions) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if next.State == store.StateCompleted && time.Now().Before(c.until) {
		return store.Record{}, errors.New("throttled")
	}
	return c.Store.CompareAndSwap(ctx, key, expect, next)
}

func TestDeclineCountersStartAtZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.work(time.Second, done, consumer.Config{})
		for _, name := range []string{"claimonce.declined.steps", "claimonce.declined.completions"} {
			if !slices.ContainsFunc(h.collect(), func(s series) bool { return s.name == name }) {
				t.Errorf("got no series for %s, want one at zero", name)
			}
		}
	})
}
