package engine_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	memstore "github.com/claimonce/claimonce/store/memory"
)

// BenchmarkOperation measures fingerprint, claim, one step and completion.
func BenchmarkOperation(b *testing.B) {
	records, ctx, body := memstore.New(), b.Context(), []byte(bodyA)
	l := newLedger(b, records, dedupe.SameKey(dedupe.Forever), dedupe.Config{Window: 7 * 24 * time.Hour})
	handler := func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "id", nil })
		return dedupe.Result{Body: body}, err
	}
	opts := engine.Conditions{Grace: ctx}
	b.ReportAllocs()
	for b.Loop() {
		req, _ := ledgertest.Engine(l).Request(key, body)
		a, err := ledgertest.Engine(l).Claim(ctx, req)
		if err != nil || ledgertest.RunWith(ctx, a.Operation, handler, opts).State != store.StateCompleted {
			b.Fatal("not completed: ", err)
		}
		records.Delete(key)
	}
}
