package dedupe_test

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	memstore "github.com/claimonce/claimonce/store/memory"
)

// BenchmarkOperation measures fingerprint, claim, one step and completion.
func BenchmarkOperation(b *testing.B) {
	store, ctx, body := memstore.New(), b.Context(), []byte(bodyA)
	l, err := dedupe.NewLedger(store, dedupe.Config{
		OnAbandoned: dedupe.Rerun, Window: window, DownstreamMemory: dedupe.Forever,
	})
	if err != nil {
		b.Fatal(err)
	}
	handler := func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		_, err := op.Begin(ctx, "pay")
		return dedupe.Result{Body: body}, err
	}
	opts := dedupe.RunOptions{OutcomeContext: ctx, OnGoexit: func(dedupe.Report) {}}
	b.ReportAllocs()
	for b.Loop() {
		req, _ := l.Request(key, body)
		a, err := l.Claim(ctx, req)
		if err != nil || a.Operation.Run(ctx, handler, opts).State != dedupe.StateCompleted {
			b.Fatal("not completed: ", err)
		}
		store.Delete(key)
	}
}
