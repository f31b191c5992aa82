package consumer_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// HandleBatch processes one batch and returns. Use it if your program or platform receives the messages itself.
func ExampleConsumer_HandleBatch() {
	refund := func(_ context.Context, _ *dedupe.Operation, cents int) (string, error) {
		fmt.Println("refunding", cents)
		return "re_1", nil
	}
	queue := memqueue.New(memqueue.Config{})
	for _, key := range []string{"order-17", "order-17", "order-18 "} { // A key must not end with a space.
		queue.Send(memqueue.Message{Attributes: map[string]string{"Idempotency-Key": key}, Body: []byte("4200")})
	}
	ctx, source := context.Background(), queue.Source()
	worker, err := consumer.New(consumer.Config{
		Operation: "refund", Source: source, Store: memstore.New(),
		Handler: consumer.JSON(refund), Recovery: dedupe.AtMostOnce(),
	})
	if err != nil {
		log.Fatal(err)
	}
	messages, err := source.Receive(ctx, 10)
	if err != nil {
		log.Fatal(err)
	}
	batch, err := worker.HandleBatch(ctx, messages)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the second message is a duplicate:", batch.Events[1].Skipped)
	fmt.Println("dead letter:", queue.DeadLetters()[0].Settlement.Reason)
	// Output:
	// refunding 4200
	// the second message is a duplicate: true
	// dead letter: idempotency_key_malformed
}
