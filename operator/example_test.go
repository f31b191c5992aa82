package operator_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/operator"
	"github.com/claimonce/claimonce/store/memory"
)

// Two people look at the same unknown refund. Only the first decision counts.
func ExampleResolve() {
	ctx, key := context.Background(), dedupe.Key{Operation: "refund", ID: "order-17"}
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{OnAbandoned: dedupe.Reconcile})
	if err != nil {
		log.Fatal(err)
	}
	_, _ = dedupe.Do(ctx, ledger, key, []byte(`{}`), func(context.Context, *dedupe.Operation) (string, error) {
		return "", errors.New("the provider timed out")
	})
	seen, err := ledger.Load(ctx, key)
	fmt.Println(seen.State, err)

	rec, err := operator.Resolve(ctx, ledger, seen, "ann", "the provider shows it", dedupe.StateCompleted, nil)
	fmt.Println(rec.State, err)

	_, err = operator.Resolve(ctx, ledger, seen, "bob", "I cannot find it", dedupe.StateReleased, nil)
	fmt.Println("too late:", errors.Is(err, dedupe.ErrConflict))
	// Output:
	// unknown <nil>
	// completed <nil>
	// too late: true
}
