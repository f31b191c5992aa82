package memqueue_test

import (
	"context"
	"fmt"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func Example() {
	q := memqueue.New(memqueue.Config{})
	q.Send(memqueue.Message{
		Body: []byte(`{"amount":4200}`), Attributes: map[string]string{queue.DefaultKeyAttribute: "refund-17"},
	})

	src := q.Source() // Normally you pass it to consumer.New, and the consumer makes these calls.
	msgs, err := src.Receive(context.Background(), 10)
	if err != nil {
		fmt.Println(err)
		return
	}
	key, _, err := msgs[0].Attribute("idempotency-key")
	fmt.Printf("%s %s receives=%d %v\n", key, msgs[0].Body, msgs[0].ReceiveCount, err)
	fmt.Println("waiting or held:", q.Len())
	_, err = src.Settle(context.Background(), msgs[0], queue.Settlement{Disposition: queue.Acked})
	fmt.Println(err)
	fmt.Println("waiting or held:", q.Len())
	// Output:
	// refund-17 {"amount":4200} receives=1 <nil>
	// waiting or held: 1
	// <nil>
	// waiting or held: 0
}

// A test can inspect the messages that a worker dead-lettered.
func ExampleQueue_DeadLetters() {
	q := memqueue.New(memqueue.Config{})
	q.Send(memqueue.Message{Body: []byte(`{"amount":4200}`)}) // The message has no idempotency key.

	ctx, src := context.Background(), q.Source()
	msgs, err := src.Receive(ctx, 1)
	if err != nil {
		panic(err)
	}
	how := queue.Settlement{Disposition: queue.DeadLettered, Reason: deadletter.MissingKey}
	if _, err := src.Settle(ctx, msgs[0], how); err != nil {
		panic(err)
	}

	for _, dead := range q.DeadLetters() {
		fmt.Printf("%s: %s\n", dead.Settlement.Reason, dead.Body)
	}
	// Output: idempotency_key_missing: {"amount":4200}
}

// Revoke a message from its worker to test how a handler behaves during a rebalance.
func ExampleQueue_Revoke() {
	q := memqueue.New(memqueue.Config{})
	id := q.Send(memqueue.Message{Body: []byte(`{}`)})[0]

	ctx := context.Background()
	msgs, err := q.Source().Receive(ctx, 1)
	if err != nil {
		panic(err)
	}
	q.Revoke(id)
	<-msgs[0].Revoked // At this point, a worker would cancel the handler's context.

	if _, err := q.Source().Receive(ctx, 1); err != nil { // Another worker can receive the message immediately.
		panic(err)
	}
	fmt.Println("deliveries:", q.ReceiveCount(id))
	// Output: deliveries: 2
}
