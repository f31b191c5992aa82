package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// emulator returns a client for an empty, in-process DynamoDB emulator.
func emulator() *dynamodb.Client {
	return dynamodb.NewFromConfig(aws.Config{
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: aws.String("http://dynamodb.invalid"),
	})
}

// emulatedTables creates the records table and an application table named "books" on a new emulator.
func emulatedTables(ctx context.Context) (*dynamodb.Client, *dynamo.Store) {
	client := emulator()
	_, setupErr := dynamo.Setup(ctx, client, "claimonce")
	_, booksErr := client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName:            aws.String("books"),
		BillingMode:          types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{{AttributeName: aws.String("id"), AttributeType: "S"}},
		KeySchema:            []types.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: "HASH"}},
	})
	records, err := dynamo.New(client, "claimonce", dynamo.Config{})
	if err := errors.Join(setupErr, booksErr, err); err != nil {
		log.Fatal(err)
	}
	return client, records
}

// This example creates a table on an in-process emulator and requests the same refund twice.
func Example() {
	ctx := context.Background()
	client := emulator() // On AWS, use dynamodb.NewFromConfig.
	if _, err := dynamo.Setup(ctx, client, "claimonce"); err != nil {
		log.Fatal(err)
	}
	records, err := dynamo.New(client, "claimonce", dynamo.Config{})
	if err != nil {
		log.Fatal(err)
	}
	deduper, err := dedupe.NewClient(records, dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}

	refund := func(context.Context, *dedupe.Operation) (string, error) {
		fmt.Println("paying")
		return "re_1", nil
	}
	key := store.Key{Operation: "refund", ID: "order-17"}
	for range 2 {
		reply, err := dedupe.Do(ctx, deduper, key, []byte(`{"cents":4200}`), dedupe.AtMostOnce(), refund)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(reply.Value, "skipped:", reply.Skipped)
	}
	// Output:
	// paying
	// re_1 skipped: false
	// re_1 skipped: true
}

// This example requires AWS, so it is compiled but not run.
func ExampleTable() {
	records := dynamo.Table("claimonce")
	if err := records.Check(context.Background()); err != nil { // A consumer does this automatically.
		log.Fatal(err)
	}
}

// Setup is safe to run on every deploy.
func ExampleSetup() {
	client := emulator()
	for range 2 {
		report, err := dynamo.Setup(context.Background(), client, "claimonce")
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("created:", report.Created, "problems:", report.Problems)
	}
	// Output:
	// created: true problems: []
	// created: false problems: []
}

// Check catches a misspelled table name at startup, before the first request fails.
func ExampleStore_Check() {
	ctx := context.Background()
	client, _ := emulatedTables(ctx)
	for _, table := range []string{"claimonce", "claim-once"} {
		records, err := dynamo.New(client, table, dynamo.Config{})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(table, "needs attention:", errors.Is(records.Check(ctx), store.ErrMisconfigured))
	}
	// Output:
	// claimonce needs attention: false
	// claim-once needs attention: true
}

// To fail over, activate the new region. Clients in the old region then become read-only.
func ExampleStore_Activate() {
	ctx := context.Background()
	client, oldRegion := emulatedTables(ctx)
	client = dynamodb.New(client.Options(), func(o *dynamodb.Options) { o.Region = "eu-west-1" })
	newRegion, err := dynamo.New(client, "claimonce", dynamo.Config{})
	if err != nil {
		log.Fatal(err)
	}
	if err := newRegion.Activate(ctx); err != nil { // Stop the old region's workers first.
		log.Fatal(err)
	}
	fmt.Println(oldRegion.ActiveRegion(ctx))
	// Output: eu-west-1 <nil>
}

// A dry run counts the expired records of a table without TTL, page by page.
func ExampleStore_Purge() {
	ctx := context.Background()
	_, records := emulatedTables(ctx)
	// Subtract an hour to allow for clock skew.
	purge := store.PurgeRequest{ExpiredBy: time.Now().Add(-time.Hour), DryRun: true}
	expired := 0
	for {
		page, err := records.Purge(ctx, purge)
		if err != nil {
			log.Fatal(err)
		}
		expired += page.Deleted
		if page.NextCursor == "" {
			break
		}
		purge.Cursor = page.NextCursor
	}
	fmt.Println("expired:", expired)
	// Output: expired: 0
}

// A job saves a payout and enqueues a message for it in one transaction. Running the job again has no effect.
func ExampleSendTx() {
	ctx := context.Background()
	_, records := emulatedTables(ctx)
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error { // On AWS, use sqs.NewSender.
		fmt.Println("sent to", batch.Messages[0].To)
		return nil
	})
	client, err := dedupe.NewClient(records, dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}

	save := []types.TransactWriteItem{{Put: &types.Put{
		TableName: aws.String("books"),
		Item:      map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "payout#4711"}},
	}}}
	key := dedupe.Key{Operation: "request-payout", ID: "4711"}
	for range 2 {
		message := dedupe.OutboxMessage{To: "payouts", Operation: "payout", Key: key.ID, Body: []byte(`{"cents":4200}`)}
		err := dynamo.SendTx(ctx, client, save, key, message)
		if errors.Is(err, outbox.ErrDuplicate) {
			fmt.Println("done before")
		} else if err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// sent to payouts
	// done before
}
