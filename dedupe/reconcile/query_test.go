package reconcile_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// The first request can still take effect after a lookup has missed it, so a retry must not move the time.
func TestQueryHasTheTimeOfTheStepsFirstRequestInDoubt(t *testing.T) {
	t.Parallel()
	withPayout(t, dedupe.Config{}, []string{"pay"}, func(t *testing.T, p *payout) {
		started, lookups := time.Now(), 0
		recovery := reconcile.Lookup(time.Minute, func(_ context.Context, q reconcile.Query) (string, bool, error) {
			lookups++
			if !q.StartedAt.Equal(started) {
				t.Errorf("lookup %d: got StartedAt %v, want %v", lookups, q.StartedAt, started)
			}
			return "", false, nil
		})
		for range 3 {
			p.drop = "pay"
			p.wantUnknown(recovery)
			time.Sleep(5 * time.Hour)
		}
		if lookups != 2 {
			t.Errorf("got %d lookups, want 2", lookups)
		}
	})
}
