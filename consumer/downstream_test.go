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
		r.Config.DownstreamMemory, r.Config.Ledger.DownstreamMemory = time.Minute, 0
		r.Config.Ledger.AttemptBound = 100
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if _, err := op.Begin(ctx, "pay"); err != nil {
				return "", err
			}
			return "", errPlain
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(10 * time.Minute)
		if got := r.Ran("k"); got < 2 {
			t.Errorf("got %d runs, want retries while the provider remembers the key", got)
		}
		r.WantState("k", store.StateUnknown)
	})
}
