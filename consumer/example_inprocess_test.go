package consumer_test

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	records "github.com/claimonce/claimonce/store/memory"
)

// A worker with queue and records in its own process.
func Example_inProcess() {
	refund := func(_ context.Context, _ *dedupe.Operation, amount int) (string, error) {
		fmt.Println("refunding", amount)
		return "re_1", nil
	}
	queue := memory.New(memory.Config{})
	for _, key := range []string{"order-17", "order-17", "order 18"} { // one is sent twice, one has a key that is none
		queue.Send(memory.Message{Attributes: map[string]string{"Idempotency-Key": key}, Body: []byte("4200")})
	}
	ctx, stop := context.WithCancel(context.Background())
	w, err := consumer.New("refund", queue.Source(), records.New(), consumer.JSON(refund), consumer.Config{
		OnAbandoned: dedupe.Rerun,
		Observe: func(context.Context, consumer.Event) {
			if queue.Len() == 0 {
				stop()
			}
		},
	})
	if err != nil {
		panic(err)
	}
	fmt.Println("ended:", w.Run(ctx))
	fmt.Println("dead letter:", queue.DeadLetters()[0].Letter.Reason)
	// Output:
	// refunding 4200
	// ended: <nil>
	// dead letter: idempotency_key_malformed
}
