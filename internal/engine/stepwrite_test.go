package engine_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

func TestStepOutlastsARefusingStoreAndStartsWithAFreshLease(t *testing.T) {
	t.Parallel()
	for _, f := range []fault{loseAnswer, neverArrives} {
		bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
			op := claim(t, l, bodyA).Operation
			ln.Set(f)
			time.AfterFunc(50*time.Second, func() { ln.Set(noFault) })
			if _, err := finishStep(t.Context(), op, "charge"); err != nil {
				t.Fatal(err)
			}
			if left := time.Until(ln.Get(key).LockedUntil); left < 59*time.Second {
				t.Errorf("got %v of the lease for the effect, want a minute", left)
			}
		})
	}
}

func TestStoreOutageBeforeAStepCostsNoAttempt(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		r := inHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
			ln.Set(neverArrives)
			time.AfterFunc(10*time.Minute, func() { ln.Set(noFault) })
			_, err := step(ctx, op, "charge", nil)
			return err
		})
		if r.State != store.StateRetryable || r.Record.Attempt != 0 {
			t.Errorf("got %v after %d attempts, want retryable after none", r.State, r.Record.Attempt)
		}
	})
}
