package root_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// These tests follow the guides' advice for messages, records and topics that belong to another worker.

// runJobOn runs a repeatable job that does nothing on the queue at url, and returns how often it ran.
func (b *bank) runJobOn(url, operation string, sourceCfg sqs.Config) (runs int) {
	b.t.Helper()
	change := b.change
	defer func() { b.change = change }()
	b.change = func(c *consumer.Config) {
		source, err := sqs.New(awssqs.NewFromConfig(b.aws()), url, sourceCfg)
		basetest.Must(b.t, err)
		c.Source, c.Operation, c.Recovery = source, operation, dedupe.AtLeastOnce()
		c.Handler = consumer.Job(func(context.Context, int) error {
			runs++
			return nil
		})
	}
	b.work(briefRun)
	return runs
}

// blockByOtherSubscriber lets a job on another queue complete order-1, so that the refund worker dead-letters it.
func (b *bank) blockByOtherSubscriber() {
	b.t.Helper()
	mail, _, err := testsetup.MakeQueues(b.t.Context(), awssqs.NewFromConfig(b.aws()), "mail", "mail-replies")
	basetest.Must(b.t, err)
	b.put(mail, "1200", queue.DefaultKeyAttribute, "order-1")
	basetest.WantEqual(b.t, "jobs", b.runJobOn(mail, "refund", sqs.Config{}), 1)
	b.order("order-1", 1200)
	wantTexts(b.t, b.exec("redrive --queue refunds --yes", exitRejected),
		"dead-letters.md#completed_by_other_subscriber")
	b.exec("discard --queue refunds order-1 --yes", exitRejected)
	basetest.WantEqual(b.t, "dead letters", b.dlqDepth(), 1)
}

const redriveOtherSubscribers = "redrive --queue refunds --only completed_by_other_subscriber --invalid --yes"

func TestSubscriberWithDifferentWorkIsFixedByANewOperationName(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("order-0", 500)
		b.blockByOtherSubscriber()
		b.exec("import -o pay-refund --skip-name-check --reason paid --yes "+b.linesFile("paid.txt", "order-0"), 0)
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Operation = "pay-refund"
		}
		b.exec(redriveOtherSubscribers, 0)
		b.order("order-0", 500)
		b.wantPaid(500, 1200)
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
	})
}

func TestSubscriberWithTheSameWorkIsFixedByACommonGroup(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.blockByOtherSubscriber()
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Dedupe.ReconcileGroup = "refunds"
		}
		b.exec(redriveOtherSubscribers, 0)
		b.drain()
		b.wantPaid()
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
	})
}

func TestDeadLetterThatAnotherWorkerMovedIsReturnedToItsQueue(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("order-1", 1200, dedupe.NotCommitted(errors.New("the bank is down")))
		tickets, _, err := testsetup.MakeQueues(t.Context(), awssqs.NewFromConfig(b.aws()), "tickets", "ticket-replies")
		basetest.Must(t, err)
		runs := b.runJobOn(b.queue+"-dlq", "ticket", sqs.Config{DeadLetterURL: tickets + "-dlq"})
		basetest.WantEqual(t, "jobs", runs, 0)

		b.exec("redrive -o ticket --queue refunds --dead-letters tickets-dlq --renamed-queue refunds-dlq=refunds "+
			"--only dead_letter_of_other_queue --invalid --yes order-1", 0)
		b.drain()
		b.wantPaid(1200)
	})
}

func TestDoctorReportsThatARedriveToASharedTopicIsRefused(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		doctor := "doctor " + onKafka + brokers
		commitFirstRefund(t, client, "shop")
		for _, flags := range []string{"", " --group shop"} {
			if out := h.exec(doctor+flags, 0); strings.Contains(out, "redrive") {
				t.Errorf("doctor%s: got %s, want nothing about redrives while the topic has one group", flags, out)
			}
		}
		h.wantText(doctor+" --group billing", "several consumer groups (billing, shop)")
		commitFirstRefund(t, client, "billing")
		h.wantText(doctor, "several consumer groups (billing, shop)", "#redrive-to-a-private-topic")
	})
}

func commitFirstRefund(t *testing.T, client *kgo.Client, group string) {
	t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset("refunds", 0, 1, -1)
	basetest.Must(t, kadm.NewClient(client).CommitAllOffsets(t.Context(), group, offsets))
}

func TestDoctorReportsAWorkerThatWouldReadADeadLetterQueue(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("order-1", 1200, dedupe.NotCommitted(errors.New("the bank is down")))
		wantTexts(t, b.exec("doctor --sample -o ticket --queue refunds-dlq", exitFailed),
			`dead letters of "refunds"`, "#dead_letter_of_other_queue")
	})
}

func TestDoctorReportsADeadLetterOnlyIfItIsAnotherTopics(t *testing.T) {
	for source, want := range map[string]int{"orders/0/7": exitFailed, "refunds/0/7": 0} {
		withCLI(t, func(t *testing.T, h *harness) {
			client, brokers := openTopics(h, "refunds", "refunds.dead")
			record := &kgo.Record{Topic: "refunds", Value: []byte("1"), Headers: []kgo.RecordHeader{
				{Key: deadletter.AttributeReason, Value: []byte(deadletter.Exhausted)},
				{Key: deadletter.AttributeSource, Value: []byte(source)},
			}}
			basetest.Must(t, client.ProduceSync(t.Context(), record).FirstErr())
			out := h.exec("doctor --sample "+onKafka+brokers, want)
			basetest.WantEqual(t, "reported", strings.Contains(out, `dead letters of "orders"`), want != 0)
		})
	}
}
