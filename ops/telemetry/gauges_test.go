package telemetry_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/store"
)

// wantAfter checks a metric while the worker runs.
func (r *rig) wantAfter(d time.Duration, name string, want int, labels ...attribute.KeyValue) {
	time.AfterFunc(d, func() {
		if got := int(r.sum(name, labels...)); got != want {
			r.t.Errorf("%s %v after %v: got %d, want %d", name, labels, d, got, want)
		}
	})
}

func TestProviderOutageBlamesOnlyTheProvider(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, began := newRig(t, telemetry.Config{}), time.Now()
		r.queue.Send(message("a", "{}"), message("b", "{}"))
		const during, after = 607500 * time.Millisecond, 21 * time.Minute // No probe runs at these times.
		provider := attribute.String("claimonce.part", "provider")
		r.wantAfter(during, "claimonce.failing.age", 607)
		r.wantAfter(during+1, "claimonce.messages.parked", 2)
		r.wantAfter(during+2, "claimonce.up", 0, provider)
		r.wantAfter(during+3, "claimonce.up", 5) // receiving, source, store, progress and reconciler
		r.wantAfter(after, "claimonce.failing.age", 0)
		r.wantAfter(after+1, "claimonce.messages.parked", 0)
		r.wantAfter(after+2, "claimonce.up", 1, provider)
		r.work(after+time.Minute, func(context.Context, *dedupe.Operation, refund) (string, error) {
			if time.Since(began) < 20*time.Minute {
				return "", dedupe.Unavailable(errors.New("connection refused"))
			}
			return "paid", nil
		}, consumer.Config{})
	})
}

// noRenewals lets every lease expire.
type noRenewals struct{ store.Store }

func (s noRenewals) Swap(
	ctx context.Context, k dedupe.Key, e store.Expect, next store.Record,
) (store.Record, error) {
	if next.State == store.StateInProgress && next.OwnerWroteAt.After(next.ClaimedAt) {
		return store.Record{}, errors.New("throttled")
	}
	return s.Store.Swap(ctx, k, e, next)
}

// The alert ClaimonceEffectsAtRisk relies on this.
func TestHandlerLeftBehindStillCountsAsHung(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		r.store = noRenewals{r.store}
		r.queue.Send(message("a", "{}"))
		r.wantAfter(time.Second, "claimonce.handlers.left_behind", 0)
		r.wantAfter(3*time.Minute+1, "claimonce.handlers.left_behind", 1)
		r.wantAfter(3*time.Minute+2, "claimonce.handlers.hung", 1)
		r.wantAfter(7*time.Minute, "claimonce.handlers.left_behind", 0)
		r.work(8*time.Minute, func(context.Context, *dedupe.Operation, refund) (string, error) {
			time.Sleep(5 * time.Minute)
			return "paid", nil
		}, consumer.Config{})
	})
}
