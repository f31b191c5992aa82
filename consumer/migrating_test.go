package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// This tests the advice in docs/migrating.md for migrating from another program's deduplication table: the handler
// checks the old table before performing the effect.
func TestHandlerChecksLegacyTableBeforeEffect(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		former := map[string]string{"done": "COMPLETED", "lost": "INPROGRESS"}
		paid := map[string]int{}
		h.Config.Recovery = dedupetest.RecoveryWithoutLookups()
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			id := op.Key().ID
			switch former[id] {
			case "COMPLETED":
				return "former receipt", nil
			case "INPROGRESS":
				return "", dedupe.Unknown(errors.New("the function died in it"))
			}
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				paid[id]++
				return "receipt", nil
			})
		}
		h.Config.Workers = 1
		for _, id := range []string{"done", "done", "lost", "new", "new"} {
			h.Queue.Send(message(id, `{"amount":1}`))
		}
		h.RunWorkerFor(time.Minute)
		if len(paid) != 1 || paid["new"] != 1 {
			t.Errorf("got payments %v, want a single payment for the new key", paid)
		}
		h.WantState("new", store.StateCompleted)
		h.WantState("lost", store.StateUnknown)
		rec := h.Store.PeekRecord(keyOf("done"))
		if rec.State != store.StateCompleted || rec.Result == nil || string(rec.Result.Body) != `"former receipt"` {
			t.Errorf("got %+v, want it completed with the result from the old table", rec)
		}
		h.WantRuns("done", 1)
	})
}
