// Command enqueue is the example producer from docs/jobs.md.
package main

import (
	"context"
	"log"
	"os"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/producer"
)

// Invoice has the same JSON fields as the worker's type.
type Invoice struct {
	To string `json:"to"`
}

func main() {
	sender := sqs.NewSender(sqs.SenderConfig{}) // Create one sender, and share it.
	job := producer.Job[Invoice]{Key: "invoice-17", Body: Invoice{To: "ann@example.com"}}
	if err := producer.Enqueue(context.Background(), sender, os.Getenv("QUEUE_URL"), job); err != nil {
		log.Fatal(err)
	}
}
