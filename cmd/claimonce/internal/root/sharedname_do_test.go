package root_test

import (
	"context"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// acceptWithDo enqueues a refund from a call to dedupe.Do that has the worker's operation name, and runs the worker.
func (b *bank) acceptWithDo(id string, cents int) {
	b.t.Helper()
	sender := sqs.NewSender(sqs.SenderConfig{Client: awssqs.NewFromConfig(b.aws())})
	client, body := b.dedupeClient(dedupe.Config{Sender: sender, Window: 2 * day}), []byte(strconv.Itoa(cents))
	_, err := dedupe.Do(b.t.Context(), client, keyOf(id), body, dedupe.AtLeastOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return "queued", outbox.Send(ctx, op, dedupe.OutboxMessage{To: b.queue, Key: id, Body: body})
		})
	basetest.Must(b.t, err)
	b.drain()
}

func TestANameSharedWithDoIsFixedByRenamingANewWorker(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.acceptWithDo("order-1", 1200)
		wantTexts(t, b.exec("redrive --queue refunds --yes", exitRejected), "the operation under its key sent it")
		b.redriveAll(0) // Redriving before the rename does not help, but the message is not lost.
		b.wantPaid()
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Operation = "pay-refund"
		}
		b.exec("redrive --queue refunds --invalid --only operation_name_shared --yes", 0)
		b.drain()
		b.wantPaid(1200)
	})
}

func TestMessageOfDoIsNotRedrivenAfterItWasResentUnderANewKey(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.acceptWithDo("order-1", 1200)
		b.order("order-1-v2", 1200)
		time.Sleep(time.Until(b.wantState(keyOf("order-1"), store.StateCompleted).ExpiresAt) - time.Minute)
		b.redriveAll(exitRejected)
		time.Sleep(time.Hour)
		b.redriveAll(exitRejected)
		b.wantPaid(1200)
	})
}

// An API pays under the worker's name, as it must, and also sends the order to the worker's queue.
func TestDoThatPaysKeepsItsNameAndStopsSending(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.acceptWithDo("order-1", 1200) // The bank counts only the worker's payments.
		b.exec("discard --queue refunds -o refund -t acme order-1 --reason paid --yes --force --save "+
			filepath.Join(t.TempDir(), "discarded.jsonl"), 0)
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
		b.order("order-1", 1200)
		b.order("order-2", 500)
		b.wantPaid(500)
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
	})
}
