//go:build integration

package main

import (
	"context"
	"testing"

	"github.com/aws/aws-sdk-go-v2/config"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/postgres"
)

func TestProgramSavesTheInvoiceOnceAndEnqueuesItsJob(t *testing.T) {
	url := pgtest.NewSchemaURL(t)
	pool := pgtest.OpenPool(t, pgxpool.New, url)
	_, err := postgres.Migrate(t.Context(), pool)
	must(t, err)
	pgtest.MustExec(t, pool, `CREATE TABLE invoices (id text, recipient text)`) // Only SendTx prevents duplicates.
	broker := startSQS(t)
	queue, err := broker.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: new("invoices")})
	must(t, err)
	t.Setenv("CLAIMONCE_POSTGRES", url)
	t.Setenv("QUEUE_URL", *queue.QueueUrl)

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	got, err := broker.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
		QueueUrl: queue.QueueUrl, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"},
	})
	stop()
	must(t, <-done)
	must(t, err)
	if len(got.Messages) != 1 || *got.Messages[0].Body != `{"to":"bob@example.com"}` {
		t.Fatalf("got messages %+v, want Bob's invoice", got.Messages)
	}
	for name, want := range map[string]string{"Idempotency-Key": "invoice-18", "Operation-Name": "send-invoice"} {
		if value := got.Messages[0].MessageAttributes[name].StringValue; value == nil || *value != want {
			t.Errorf("attribute %s is not %q", name, want)
		}
	}

	client, err := dedupe.NewClient(postgres.New(pool), dedupe.Config{Sender: sqs.NewSender(sqs.SenderConfig{})})
	must(t, err)
	must(t, saveInvoice(t.Context(), pool, client, "invoice-18", "bob@example.com"))
	if rows := pgtest.QueryValue[int](t, pool, `SELECT count(*) FROM invoices`); rows != 1 {
		t.Errorf("after a second save: got %d rows, want 1", rows)
	}
}

// startSQS starts an SQS emulator and points the SDK's environment variables at it.
func startSQS(t *testing.T) *awssqs.Client {
	t.Helper()
	server, err := awstest.New().Listen("127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = server.Close() })
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": server.URL(), "AWS_REGION": "us-east-1",
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	cfg, err := config.LoadDefaultConfig(t.Context())
	must(t, err)
	return awssqs.NewFromConfig(cfg)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
