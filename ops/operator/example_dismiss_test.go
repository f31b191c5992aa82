package operator_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store/memory"
)

// A thumbnail has used up its attempts, and nobody needs it any more.
func ExampleDesk_Dismiss() {
	ctx := context.Background()
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{AttemptBound: 1})
	if err != nil {
		log.Fatal(err)
	}
	key := dedupe.Key{Operation: "thumbnail", ID: "image-7"}
	_, _ = dedupe.Do(ctx, ledger, key, []byte(`{}`), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", errors.New("the image is gone") })

	desk := &operator.Desk{Ledger: ledger, Trail: &audit.Memory{}}
	plan, err := desk.PlanDismissal(ctx, operator.Exhausted{Scope: operator.Scope{Operation: "thumbnail"}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(plan.Jobs), "to dismiss,", len(plan.Left), "left to a person")

	done, err := desk.Dismiss(ctx, plan, operator.Actor{Name: "ann", Reason: "the images are gone"}, 0)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(done.Jobs[0].Key.ID, "is dismissed")
	// Output:
	// 1 to dismiss, 0 left to a person
	// image-7 is dismissed
}
