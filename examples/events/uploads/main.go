// Command uploads imports each file uploaded to an S3 bucket and skips duplicate notifications.
package main

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/signal"
	"syscall"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Event holds the S3 notification fields that this program needs. You can also use events.S3Event from aws-lambda-go.
type Event struct {
	Records []struct {
		S3 struct {
			Bucket struct{ Name string }
			Object struct{ Key string }
		}
	}
}

func importFiles(_ context.Context, e Event) error {
	for _, r := range e.Records {
		name, err := url.QueryUnescape(r.S3.Object.Key) // S3 sends "a b.csv" as "a+b.csv".
		if err != nil {
			return dedupe.Permanent(err)
		}
		fmt.Println("imported", name, "from", r.S3.Bucket.Name)
	}
	return nil
}

func config(queueURL string) consumer.Config {
	return consumer.Config{
		Operation: "import",
		Source:    sqs.Queue(queueURL, sqs.S3),
		Key:       consumer.KeyFunc(sqs.S3Key), // bucket, object, kind of event and sequencer
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Job(importFiles),
		Recovery:  dedupe.AtLeastOnce(),
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second Ctrl-C exits immediately.
	if err := consumer.Run(ctx, config(os.Getenv("QUEUE_URL"))); err != nil {
		log.Fatal(err)
	}
}
