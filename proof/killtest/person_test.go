//go:build kill

package killtest_test

import (
	"cmp"
	"context"
	"testing"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// answer plays the person on call, who looks the interrupted step up at the provider and answers for it.
func (w *world) answer(ctx context.Context, t *testing.T, rec store.Record) {
	t.Helper()
	if rec.Questions > 0 {
		t.Errorf("a reconciler has asked %d times, want only a person", rec.Questions)
	}
	w.arrived(ctx, t)
	mark, _ := rec.Interrupted()
	paid, err := w.client().Find(ctx, rec.DownstreamKey(cmp.Or(mark.Step, "pay"), rec.Generation))
	if err != nil {
		t.Fatal(err)
	}
	answer := rules.Resolve{To: store.StateRetryable, Operator: "on call", Reason: "looked it up", NewOwner: "on call"}
	if len(paid) > 0 {
		answer.Happened, answer.ID = true, paid[0].ID
	}
	if _, err := (*engine.Ledger)(w.ledger).Apply(ctx, rec, answer); err != nil {
		t.Fatalf("the person's answer: %v", err)
	}
	w.answers++
}
