package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file verifies the behavior described in docs/outbox.md on DynamoDB. The guide's full program is in package
// firstoutbox, and tests/e2e/producertest covers producer crashes on both databases.

func _(ctx context.Context, client *dedupe.Client, putInvoice *types.Put, key dedupe.Key) error {
	var message dedupe.OutboxMessage
	err := dynamo.SendTx(ctx, client, []types.TransactWriteItem{{Put: putInvoice}}, key, message)
	if err != nil && !errors.Is(err, outbox.ErrDuplicate) {
		return err
	}
	return nil
}

func TestRelaySendsTheMessageThatTheJobCouldNotSend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		job, key := newNightlyJob(t), dedupe.Key{Operation: "request-payout", ID: "p-1"}
		job.brokerIsDown = true
		job.wantSave(key, 100, nil)
		job.brokerIsDown = false
		job.wantSave(key, 100, outbox.ErrDuplicate)
		job.wantPayouts(1, 0)

		relay, err := outbox.NewRelay(job.client, "request-payout")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		if err := relay.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		job.wantPayouts(1, 1)
	})
}

func TestProducerKeyAllowsStatusLookupAndDeduplicatesResend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, job := t.Context(), newNightlyJob(t)
		client := awssqs.NewFromConfig(job.aws)
		queueURL, paid, stop := startPayoutWorker(t, client, job.records)
		defer stop()
		sender := sqs.NewSender(sqs.SenderConfig{Client: client})
		deduper, err := dedupe.NewClient(job.records, dedupe.Config{Sender: sender})
		if err != nil {
			t.Fatal(err)
		}
		key := dedupe.Key{Operation: "request-payout", ID: "p-1"}
		message := dedupe.OutboxMessage{To: queueURL, Operation: "payout", Key: key.ID, Body: []byte(`{"amount":100}`)}
		if err := dynamo.SendTx(ctx, deduper, nil, key, message); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		status, err := dedupe.StatusOf[string](ctx, deduper, dedupe.Key{Operation: "payout", ID: key.ID})
		if err != nil || status.State != dedupe.StateCompleted {
			t.Errorf("got state %v and error %v, want completed", status.State, err)
		}

		_, err = client.SendMessage(ctx, &awssqs.SendMessageInput{
			QueueUrl: &queueURL, MessageBody: new(string(message.Body)),
			MessageAttributes: map[string]sqstypes.MessageAttributeValue{
				"Idempotency-Key": {DataType: new("String"), StringValue: &key.ID},
			},
		})
		time.Sleep(time.Minute)
		if err != nil || paid.payments.Load() != 1 || paid.replays.Load() != 1 {
			t.Errorf("after a resend: got %d payments, %d replays and %v, want one of each",
				paid.payments.Load(), paid.replays.Load(), err)
		}
	})
}

type payoutCounts struct{ payments, replays atomic.Int32 }

func startPayoutWorker(
	t *testing.T, client *awssqs.Client, records store.Store,
) (queueURL string, counts *payoutCounts, stop func()) {
	t.Helper()
	dead, deadErr := client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: new("payouts-dlq")})
	made, err := client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: new("payouts")})
	if err := errors.Join(deadErr, err); err != nil {
		t.Fatal(err)
	}
	source, err := sqs.New(client, *made.QueueUrl, sqs.Config{DeadLetterURL: *dead.QueueUrl})
	if err != nil {
		t.Fatal(err)
	}
	counts = &payoutCounts{}
	c, err := consumer.New(consumer.Config{
		Operation: "payout", Source: source, Store: records, Recovery: dedupe.AtLeastOnce(),
		Logger: slog.New(slog.DiscardHandler),
		Handler: consumer.JSON(func(context.Context, *dedupe.Operation, struct{ Amount int }) (string, error) {
			counts.payments.Add(1)
			return "po_1", nil
		}),
		Observe: func(_ context.Context, e consumer.Event) {
			if e.Skipped {
				counts.replays.Add(1)
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	w := workertest.StartWorker(t, c)
	return *made.QueueUrl, counts, func() { w.Stop() }
}

func paydayKey(seller string, payday time.Time) dedupe.Key {
	key := dedupe.Key{Operation: "request-payout", ID: seller + ":" + payday.Format(time.DateOnly)}
	return key
}

func TestDateInKeyAllowsOnePayoutPerDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		job, today := newNightlyJob(t), time.Now()
		job.wantSave(paydayKey("ann", today), 100, nil)
		time.Sleep(24 * time.Hour)
		job.wantSave(paydayKey("ann", today), 100, outbox.ErrDuplicate) // The first day's job runs again.
		job.wantSave(paydayKey("ann", today), 250, dedupe.ErrKeyReuse)
		job.wantSave(paydayKey("ann", today.AddDate(0, 0, 1)), 100, nil)
		job.wantPayouts(2, 2)
	})
}

// A nightlyJob saves payouts in DynamoDB and counts the messages that reach its broker. It must be created in a
// synctest bubble.
type nightlyJob struct {
	t       *testing.T
	server  *awstest.Server
	aws     aws.Config
	records store.Store
	client  *dedupe.Client

	brokerIsDown bool
	tries        int // number of calls to wantSave
	sent         int
}

func newNightlyJob(t *testing.T) *nightlyJob {
	t.Helper()
	job := &nightlyJob{t: t, server: awstest.New()}
	job.aws = aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: job.server.Client(), BaseEndpoint: new("http://aws.invalid"),
	}
	client := dynamodb.NewFromConfig(job.aws)
	_, payoutsErr := client.CreateTable(t.Context(), &dynamodb.CreateTableInput{
		TableName: new("payouts"), BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: new("id"), AttributeType: types.ScalarAttributeTypeS},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: new("id"), KeyType: types.KeyTypeHash}},
	})
	_, setupErr := dynamo.Setup(t.Context(), client, "claimonce")
	records, storeErr := dynamo.New(client, "claimonce", dynamo.Config{})
	if err := errors.Join(payoutsErr, setupErr, storeErr); err != nil {
		t.Fatal(err)
	}
	deduper, err := dedupe.NewClient(records, dedupe.Config{
		Sender: outbox.SendFunc(job.send), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	job.records = records
	job.client = deduper
	return job
}

func (j *nightlyJob) send(_ context.Context, batch store.OutboxBatch) error {
	if j.brokerIsDown {
		return errors.New("the broker is down")
	}
	j.sent += len(batch.Messages)
	return nil
}

// wantSave saves a payout with its outbox message and checks the error. Each call uses a new row ID, so only the
// idempotency key can prevent a duplicate row.
func (j *nightlyJob) wantSave(key dedupe.Key, amount int, want error) {
	j.t.Helper()
	j.tries++
	id := &types.AttributeValueMemberS{Value: fmt.Sprint("payout-", j.tries)}
	put := &types.Put{TableName: new("payouts"), Item: map[string]types.AttributeValue{"id": id}}
	body := fmt.Appendf(nil, `{"amount":%d}`, amount)
	message := dedupe.OutboxMessage{To: "payouts", Operation: "payout", Key: key.ID, Body: body}
	err := dynamo.SendTx(j.t.Context(), j.client, []types.TransactWriteItem{{Put: put}}, key, message)
	if !errors.Is(err, want) {
		j.t.Errorf("saving %d under %s: got %v, want %v", amount, key.ID, err, want)
	}
}

func (j *nightlyJob) wantPayouts(saved, sent int) {
	j.t.Helper()
	if got := len(j.server.Items("payouts")); got != saved || j.sent != sent {
		j.t.Errorf("got %d payouts and %d messages, want %d and %d", got, j.sent, saved, sent)
	}
}
