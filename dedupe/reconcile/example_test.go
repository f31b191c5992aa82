package reconcile_test

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memory"
)

// A provider that can be asked by key, and nothing else.
func ExampleLookUp() {
	charges := map[string]string{} // at the provider, by idempotency key
	ask := reconcile.LookUp(func(_ context.Context, q reconcile.Question) (reconcile.Answer, error) {
		for _, key := range q.DownstreamKeys("charge") {
			if id, ok := charges[key]; ok {
				return reconcile.CommittedJSON(id), nil
			}
		}
		return reconcile.NotCommitted("the provider knows none of its keys"), nil
	})
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{OnAbandoned: dedupe.RerunUnlessBegun})
	if err != nil {
		panic(err)
	}
	_, err = reconcile.New(ledger, "refund", ask, reconcile.Config{
		ProviderTimeout: 30 * time.Second,
		AskAfter:        20 * time.Second, // too short: a request may still be on its way
	})
	fmt.Println(err)
	// Output: reconcile: the runner cannot be built: AskAfter is 20s; it must exceed SkewMargin (5s) plus ProviderTimeout (30s), else a request may still be on its way when its outcome is asked for
}

// A provider that can be told never to execute a key: its "no" stays true, so that it may also say that an operation
// failed.
func ExampleVoid() {
	cancelled := map[string]bool{}
	_ = reconcile.Void(func(_ context.Context, q reconcile.Question) (reconcile.Answer, error) {
		for _, step := range q.Steps() {
			for _, key := range q.DownstreamKeys(step) {
				cancelled[key] = true
			}
		}
		return reconcile.NotCommitted("cancelled at the provider"), nil
	})
}
