package kafkaadmin_test

import (
	"context"
	"fmt"
	"log"

	source "github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
)

// Count a topic's messages and dead letters. To see them in the console, add the same Queue to Client.Queues. This
// example requires a running broker.
func ExampleQueue() {
	refunds := kafkaadmin.Queue{
		Topic:  "refunds",
		Config: source.Config{Brokers: []string{"localhost:9092"}, Group: "refunds", DeadLetter: "refunds.dead"},
	}
	depth, err := refunds.Depth(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(depth.Waiting, "waiting,", depth.DeadLetters, "dead")
}
