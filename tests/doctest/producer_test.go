package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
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

// This file runs the job of docs/outbox.md, and its wrong versions from docs/mistakes.md.
// tests/e2e/producertest tries the right way with real kills, on PostgreSQL too.

// A payoutTable stands for the job's pool. Its primary key is the payout's id.
type payoutTable map[any]bool

func (p payoutTable) Exec(_ context.Context, _ string, args ...any) (rows int, _ error) {
	id := args[0]
	if p[id] {
		return 0, errors.New("duplicate key value violates unique constraint")
	}
	p[id] = true
	return 1, nil
}

// runUntilItDies runs a job that may die by calling [runtime.Goexit].
func runUntilItDies(job func()) {
	var process sync.WaitGroup
	process.Go(job)
	process.Wait()
}

func TestJobThatDiesBetweenSavingAndSendingLosesThePayout(t *testing.T) {
	t.Parallel()
	ctx, pool, payout := t.Context(), payoutTable{}, Entry{ID: "p-1", Amount: 100}
	job := func(sendToQueue func(context.Context, Entry) error) error {
		_, err := pool.Exec(ctx, `INSERT INTO payouts (id, amount) VALUES ($1, $2)`, payout.ID, payout.Amount)
		if err != nil {
			return err
		}
		return sendToQueue(ctx, payout) // Wrong: the job can die before this line.
	}
	die := func(context.Context, Entry) error {
		runtime.Goexit()
		return nil
	}
	runUntilItDies(func() { _ = job(die) })

	sent := 0
	err := job(func(context.Context, Entry) error {
		sent++
		return nil
	})
	if len(pool) != 1 || sent != 0 {
		t.Errorf("after a second run: got %d payouts, %d messages and %v, want 1 payout and no message",
			len(pool), sent, err)
	}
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

func TestProducersKeyFindsTheStatusAndStopsAResend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, job, payout := t.Context(), newNightlyJob(t), Entry{ID: "p-1"}
		client := awssqs.NewFromConfig(job.aws)
		queueURL, paid, stop := startPayoutWorker(t, client, job.records)
		defer stop()
		sender := sqs.NewSender(sqs.SenderConfig{Client: client})
		deduper, err := dedupe.NewClient(job.records, dedupe.Config{Sender: sender})
		if err != nil {
			t.Fatal(err)
		}
		key, message := payoutMessage(payout, queueURL, []byte(`{"amount":100}`))
		if err := dynamo.SendTx(ctx, deduper, nil, key, message); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		status, err := dedupe.StatusOf[string](ctx, deduper, dedupe.Key{Operation: "payout", ID: payout.ID})
		if err != nil || status.State != dedupe.StateCompleted {
			t.Errorf("got the state %v and %v, want completed", status.State, err)
		}

		_, err = client.SendMessage(ctx, &awssqs.SendMessageInput{
			QueueUrl: &queueURL, MessageBody: new(string(message.Body)),
			MessageAttributes: map[string]sqstypes.MessageAttributeValue{
				"Idempotency-Key": {DataType: new("String"), StringValue: &payout.ID},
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
		Handler: consumer.JSON(func(context.Context, *dedupe.Operation, Entry) (string, error) {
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

func TestPaydayInTheKeyPaysEachDayOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		job, today := newNightlyJob(t), time.Now()
		job.wantSave(paydayKey("ann", today), 100, nil)
		time.Sleep(24 * time.Hour)
		job.wantSave(paydayKey("ann", today), 100, outbox.ErrDuplicate) // The first day's job runs again.
		job.wantSave(paydayKey("ann", today.AddDate(0, 0, 1)), 100, nil)
		job.wantPayouts(2, 2)
	})
}

// A nightlyJob saves payouts in DynamoDB, and counts the messages that reach its broker. Make it in a bubble.
type nightlyJob struct {
	t       *testing.T
	server  *awstest.Server
	aws     aws.Config
	records store.Store
	client  *dedupe.Client

	brokerIsDown bool
	tries        int // of a save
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

func (j *nightlyJob) send(_ context.Context, d store.OutboxBatch) error {
	if j.brokerIsDown {
		return errors.New("the broker is down")
	}
	j.sent += len(d.Messages)
	return nil
}

// wantSave saves a payout with its message. Each try gives its row a new id, so only the key can stop a second row.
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
