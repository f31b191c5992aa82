package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestRetryAfterEndsWhenTheLookupIsDue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
		if err != nil {
			t.Fatal(err)
		}
		recovery := reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, nil
		}).WithMaxSearchLag(0)
		attempts := 0
		loseResponse := func() time.Duration {
			reply, _ := dedupe.Do(t.Context(), client, key, body100, recovery,
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return dedupe.Step(ctx, op, key.Operation, func(context.Context, string) (string, error) {
						attempts++
						return "", errors.New("the response was lost")
					})
				})
			return reply.RetryAfter
		}

		const due = 185 * time.Second // the lease, maxLatency and the clock skew
		afterRun, afterClaim := loseResponse(), loseResponse()
		if min(afterRun, afterClaim) <= due || max(afterRun, afterClaim) > due+5*time.Second {
			t.Errorf("got delays of %v and %v, want just over %v", afterRun, afterClaim, due)
		}

		// A longer backoff still applies, or an outage would use up an attempt every three minutes.
		delay := afterRun
		for range 11 {
			time.Sleep(delay)
			delay = loseResponse()
		}
		if attempts != 12 || delay < 5*time.Minute {
			t.Errorf("got %d attempts and a delay of %v, want 12 and at least 5m", attempts, delay)
		}
	})
}
