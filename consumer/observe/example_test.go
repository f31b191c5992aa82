package observe_test

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/consumer/observe"
	"github.com/claimonce/claimonce/dedupe"
	store "github.com/claimonce/claimonce/store/memory"
)

// Both messages run as they do today. The tally shows that they would have been refused.
func Example() {
	queue := memory.New(memory.Config{})
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	left := 2
	var tally observe.Tally
	refund := func(_ context.Context, _ *dedupe.Operation, _ map[string]int) (string, error) {
		fmt.Println("the handler runs")
		return "done", nil
	}
	w, err := consumer.New("refund", queue.Source(), store.New(), consumer.JSON(refund), consumer.Config{
		OnAbandoned: dedupe.Reconcile, Workers: 1,
		Observe: func(ctx context.Context, e consumer.Event) {
			tally.Observe(ctx, e)
			fmt.Printf("%v; the usual mode: %v %s\n", e.Disposition, e.WouldHave.Disposition, e.WouldHave.Reason)
			if left--; left == 0 {
				stop()
			}
		},
		Advanced: consumer.Advanced{ObserveOnly: observe.Only("a trial until the end of the month")},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	m := memory.Message{Body: []byte(`{"amount":1}`), Group: "account 7"} // their producer sends no keys
	queue.Send(m, m)
	if err := w.Run(ctx); err != nil {
		fmt.Println(err)
	}
	n := tally.Counts()
	fmt.Printf("%.0f %% without a key, %d withheld for it\n",
		100*n.MissingKeyRatio(), n.WouldHave.Withheld[deadletter.MissingKey])
	// Output:
	// the handler runs
	// acked; the usual mode: dead-lettered idempotency_key_missing
	// the handler runs
	// acked; the usual mode: dead-lettered idempotency_key_missing
	// 100 % without a key, 2 withheld for it
}
