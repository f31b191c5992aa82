package root_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// These tests exercise both of the fixes for operation_name_shared that docs/outbox.md describes.

// post calls an HTTP route that queues the refund under the request's key, and then runs the worker.
func (b *bank) post(operation, id string, cents int) {
	b.t.Helper()
	table, err := dynamo.New(dynamodb.NewFromConfig(b.aws()), "claimonce", dynamo.Config{})
	basetest.Must(b.t, err)
	e, err := idemhttp.New(table, idemhttp.Config{
		Tenant: func(*http.Request) string { return "acme" }, Dedupe: dedupe.Config{Window: 2 * day},
	})
	basetest.Must(b.t, err)
	accept := func(_ context.Context, op *dedupe.Operation, cents int) (string, error) {
		b.enqueue(op.Key().ID, cents)
		return "queued", nil
	}
	request := httptest.NewRequest(http.MethodPost, "/refunds", strings.NewReader(strconv.Itoa(cents)))
	request.Header.Set("Idempotency-Key", id)
	response := httptest.NewRecorder()
	idemhttp.JSON(e, operation, dedupe.AtLeastOnce(), http.StatusAccepted, accept).ServeHTTP(response, request)
	basetest.WantEqual(b.t, "status", response.Code, http.StatusAccepted)
	b.drain()
}

func TestASharedNameIsFixedByRenamingANewWorker(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.post("refund", "order-1", 1200)
		wantTexts(t, b.exec("redrive --queue refunds --yes", exitRejected), deadletter.OperationNameShared)
		b.redriveAll(0) // Redriving before the rename does not help, but the message is not lost.
		b.wantPaid()

		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Operation = "pay-refund"
		}
		// The dead letter still carries the old operation name.
		b.exec("redrive --queue refunds --invalid --only operation_name_shared --yes", 0)
		b.drain()
		b.post("refund", "order-1", 1200)
		b.wantPaid(1200)
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
	})
}

func TestASharedNameIsFixedByRenamingTheRoute(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("order-0", 500)
		b.post("refund", "order-1", 1200)
		b.wantText("redrive --queue refunds", deadletter.OperationNameShared, "outbox.md#operation_name_shared")

		for range 2 { // In the second round, the dead letter comes from the client's retry.
			basetest.WantEqual(t, "dead letters", b.dlqDepth(), 1)
			b.order("order-1-v2", 1200)
			purge := &awssqs.PurgeQueueInput{QueueUrl: new(b.queue + "-dlq")}
			_, err := awssqs.NewFromConfig(b.aws()).PurgeQueue(t.Context(), purge)
			basetest.Must(t, err)
			time.Sleep(time.Minute) // An SQS purge takes up to a minute.
			b.post("accept-refund", "order-1", 1200)
		}
		b.post("accept-refund", "order-2", 3000)
		b.order("order-0", 500)
		b.wantPaid(500, 1200, 3000)
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
	})
}

// The refund was paid under a new key, but the original dead letter was never deleted. A redrive must not pay it again.
func TestSharedNameDeadLetterIsSkippedAfterRouteRecordExpires(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.post("refund", "order-1", 1200)
		b.order("order-1-v2", 1200)
		time.Sleep(time.Until(b.wantState(keyOf("order-1"), store.StateCompleted).ExpiresAt) - time.Minute)
		b.redriveAll(exitRejected)
		time.Sleep(time.Hour)
		b.redriveAll(exitRejected)
		b.wantPaid(1200)
	})
}

// produce calls SendTx, runs the worker, and returns the state of the key passed to SendTx. The worker claims id rather
// than the outbox message's key, as if it read the key from the body, so SendTx cannot detect the collision.
func (b *bank) produce(operation, id string, cents int) dedupe.State {
	b.t.Helper()
	table, err := dynamo.New(dynamodb.NewFromConfig(b.aws()), "claimonce", dynamo.Config{})
	basetest.Must(b.t, err)
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
		b.enqueue(id, cents)
		return nil
	})
	client, err := dedupe.NewClient(table, dedupe.Config{Sender: sender})
	basetest.Must(b.t, err)
	key := dedupe.Key{Tenant: "acme", Operation: operation, ID: id}
	basetest.Must(b.t, dynamo.SendTx(b.t.Context(), client, nil, key,
		dedupe.OutboxMessage{To: b.queue, Key: "m-" + id}))
	b.drain()
	status, err := dedupe.StatusOf[string](b.t.Context(), client, key)
	basetest.Must(b.t, err)
	return status.State
}

func TestProducerRecordIsNotReportedAsCompletedWork(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		basetest.WantEqual(t, "state", b.produce("refund", "order-1", 1200), dedupe.StateEnqueued)
		b.wantPaid()
		for command, want := range map[string]string{
			"inspect order-1 -o refund -t acme": "SendTx wrote this record",
			"redrive --queue refunds":           "SendTx uses this worker's operation name",
		} {
			out := b.exec(command, 0)
			if !strings.Contains(out, want) || regexp.MustCompile(`\bdone\b|took effect|-v2`).MatchString(out) {
				t.Errorf("%s: want %q and no mention of success or a new key, got:\n%s", command, want, out)
			}
		}
		rows, _ := b.export("-o refund", "refunds.csv")
		wantTexts(t, rows, "order-1,enqueued,")
		wantTexts(t, b.exec("inspect order-2 -o refund -t acme", exitNotFound), "still be queued or unsent")

		b.post("accept-refund", "order-2", 500)
		b.wantText("inspect order-2 -o accept-refund -t acme", "completed", "It took effect.")
	})
}

func TestAProducersSharedNameIsFixedByRenamingANewWorker(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.produce("refund", "order-1", 1200)
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Operation = "pay-refund"
		}
		b.redriveAll(0)
		b.wantPaid(1200)
		b.order("order-1", 1200)
		b.wantPaid(1200)
	})
}

func TestASharedNameIsFixedByRenamingTheProducer(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.produce("refund", "order-1", 1200)
		b.order("order-1-v2", 1200)
		// If the producer runs again, the old record still prevents a second payment.
		b.produce("request-refund", "order-1", 1200)
		b.produce("request-refund", "order-2", 3000)
		b.wantPaid(1200, 3000)
	})
}
