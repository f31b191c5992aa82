package operator_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// After a restore, the bank's statement shows which of the producer's orders were paid.
func ExampleFindPaid() {
	paid := dedupe.Key{Operation: "refund", ID: "order-17"}
	unpaid := dedupe.Key{Operation: "refund", ID: "order-18"}
	orders := []operator.Order{{Key: paid, Steps: []string{"refund"}}, {Key: unpaid, Steps: []string{"refund"}}}

	// In real use, ReadStatement returns the lines. The bank got this key from the step.
	lines := []operator.Line{{Reference: store.Record{Key: paid}.DownstreamKey("refund", 0), ID: "re_91"}}

	payments, err := operator.FindPaid(orders, lines)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("paid:", payments.Paid[0].ID)
	fmt.Println("unpaid:", payments.Unpaid[0].ID)
	// Output:
	// paid: order-17
	// unpaid: order-18
}

// A refund was paid, but its record is lost. An import keeps its message from paying again.
func ExampleDesk_Import() {
	ctx := context.Background()
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	desk := &operator.Desk{Ledger: ledger, Trail: &audit.Memory{}}
	key := dedupe.Key{Operation: "refund", ID: "order-17"}

	plan, err := desk.PlanImport(ctx, []dedupe.Key{key}, operator.Pace{})
	if err != nil {
		log.Fatal(err)
	}
	done, err := desk.Import(ctx, plan, operator.Actor{Name: "ann", Reason: "restore of 3 June"}, operator.Pace{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(done.New), "imported,", len(done.Unfinished), "left to a person")

	ran := false
	_, _ = dedupe.Do(ctx, ledger, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) {
			ran = true
			return "re_92", nil
		})
	fmt.Println("paid again:", ran)
	// Output:
	// 1 imported, 0 left to a person
	// paid again: false
}
