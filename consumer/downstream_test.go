package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

func TestRetriesEndWhenTheProviderForgetsTheKey(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.cfg.DownstreamMemory, r.cfg.Ledger.DownstreamMemory = time.Minute, 0
		r.cfg.Ledger.AttemptBound = 100
		r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if _, err := op.Begin(ctx, "pay"); err != nil {
				return "", err
			}
			return "", errPlain
		}
		r.queue.send(message("k", `{"amount":1}`))
		r.work(10 * time.Minute)
		if got := r.ran("k"); got < 2 {
			t.Errorf("got %d runs, want retries while the provider remembers the key", got)
		}
		r.wantState("k", store.StateUnknown)
	})
}
