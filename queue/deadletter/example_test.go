package deadletter_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// This example lists the dead letters of an SQS queue without removing them.
func ExampleRead() {
	ctx := context.Background()
	client, url := queueWithDeadLetters(0, 5) // The second dead letter has enough attributes to require packing.

	// Received dead letters stay hidden for VisibilityTimeout, so it must be longer than the listing takes. On a FIFO
	// queue, a hidden dead letter also blocks the later messages in its group.
	dead, err := sqs.New(client, url, sqs.Config{VisibilityTimeout: 5 * time.Minute, WaitTime: time.Second})
	if err != nil {
		log.Fatal(err)
	}
	for {
		poll, cancel := context.WithTimeout(ctx, 3*time.Second) // Receive waits until there is a message.
		messages, err := dead.Receive(poll, 10)
		quiet := poll.Err() != nil
		cancel()
		if err != nil && !quiet {
			log.Fatal(err)
		}
		if len(messages) == 0 {
			break
		}
		for _, m := range messages {
			letter, err := deadletter.Read(m)
			if err != nil {
				log.Print(err) // Read still returns the fields that it could parse.
			}
			fmt.Println(letter.Reason, letter.Key, letter.Attempts)
		}
	}
	// Nothing was settled, so Close makes all dead letters visible again.
	if err := dead.Close(ctx); err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// attempts_exhausted refund-1 25
	// attempts_exhausted refund-2 25
}
