package oncall_test

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

var errDown = errors.New("timed out")

// newDesk returns a desk with one refund, whose handler has returned outcome.
func newDesk(outcome error) (*operator.Desk, store.Record) {
	ctx, key := context.Background(), dedupe.Key{Operation: "refund", ID: "order-17"}
	ledger := must(dedupe.NewLedger(memory.New(), dedupe.Config{AttemptBound: 1}))
	_, _ = dedupe.Do(ctx, ledger, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", outcome })
	return &operator.Desk{Ledger: ledger}, must(ledger.Load(ctx, key))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
