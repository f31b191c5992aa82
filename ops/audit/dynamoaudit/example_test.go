package dynamoaudit_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store/memstore"
)

// Create the table, write a client's audit trail to it, and read one operation's history.
func Example() {
	ctx := context.Background()
	client := dynamodb.NewFromConfig(aws.Config{ // in-memory emulator
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	})
	if _, err := dynamoaudit.Setup(ctx, client, "claimonce-audit"); err != nil {
		log.Fatal(err)
	}
	table, err := dynamoaudit.New(client, "claimonce-audit", dynamoaudit.Config{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("problems:", table.Check(ctx))

	trail, err := audit.New(table, audit.Config{})
	if err != nil {
		log.Fatal(err)
	}
	deduper, err := dedupe.NewClient(memstore.New(), dedupe.Config{Observe: trail.Observe})
	if err != nil {
		log.Fatal(err)
	}
	key := dedupe.Key{Operation: "mail", ID: "user-17"}
	_, err = dedupe.Do(ctx, deduper, key, []byte("{}"), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "sent", nil })
	if err != nil {
		log.Fatal(err)
	}
	if err := trail.Close(ctx); err != nil {
		log.Fatal(err)
	}

	entries, err := audit.History(ctx, table, key)
	if err != nil {
		log.Fatal(err)
	}
	for _, e := range entries {
		fmt.Println(e.From, "→", e.To)
	}
	// Output:
	// problems: <nil>
	// not_seen → in_progress
	// in_progress → completed
}

// Open reads the region and credentials from the environment, so this example requires access to AWS.
func ExampleOpen() {
	ctx := context.Background()
	table, err := dynamoaudit.Open(ctx, "claimonce-audit", dynamoaudit.Config{Retention: dynamoaudit.KeepForever})
	if err != nil {
		log.Fatal(err)
	}
	decisions, err := table.Decisions(ctx, time.Now().Add(-24*time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	for _, e := range decisions {
		fmt.Println(e.Operator, e.Event, e.Reason)
	}
}
