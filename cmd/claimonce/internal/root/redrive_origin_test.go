package root_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
)

// sharedQueues are the SQS queues "refunds" and "other", which share the dead-letter queue "dead".
type sharedQueues struct {
	*harness

	client *awssqs.Client
	urls   map[string]*string
	suffix string // ".fifo" or ""
}

func newSharedQueues(h *harness, suffix string) sharedQueues {
	s := sharedQueues{harness: h, client: awssqs.NewFromConfig(h.aws()), urls: map[string]*string{}, suffix: suffix}
	for _, name := range []string{"dead", "refunds", "other"} {
		in := &awssqs.CreateQueueInput{QueueName: new(name + suffix), Attributes: map[string]string{}}
		if suffix != "" {
			in.Attributes["FifoQueue"] = "true"
		}
		if name != "dead" {
			in.Attributes["RedrivePolicy"] = `{"maxReceiveCount":1,` +
				`"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:dead` + suffix + `"}`
		}
		out, err := s.client.CreateQueue(h.t.Context(), in)
		basetest.Must(h.t, err)
		s.urls[name] = out.QueueUrl
	}
	return s
}

// addDeadLetter sends a refund to the named queue, and receives it until SQS moves it to the dead-letter queue.
func (s sharedQueues) addDeadLetter(from, key string) {
	in := &awssqs.SendMessageInput{
		QueueUrl: s.urls[from], MessageBody: &key,
		MessageAttributes: map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute:       {DataType: new("String"), StringValue: &key},
			queue.DefaultOperationAttribute: {DataType: new("String"), StringValue: new("refund")},
		},
	}
	if s.suffix != "" {
		in.MessageGroupId = new("group")
		in.MessageDeduplicationId = &key
	}
	_, err := s.client.SendMessage(s.t.Context(), in)
	basetest.Must(s.t, err)
	for range 2 {
		_, err := s.client.ReceiveMessage(s.t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: in.QueueUrl})
		basetest.Must(s.t, err)
		time.Sleep(time.Minute)
	}
}

// wantBodies checks the bodies of the messages in the named queue.
func (s sharedQueues) wantBodies(name string, want ...string) {
	s.t.Helper()
	var got []string
	for _, m := range s.server.Messages(name) {
		got = append(got, m.Body)
	}
	basetest.WantEqual(s.t, "messages in "+name, fmt.Sprint(got), fmt.Sprint(want))
}

func TestRedriveSkipsAnotherQueuesDeadLettersUnlessItWasRenamed(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newSharedQueues(h, "")
		s.addDeadLetter("refunds", "order-1")
		s.addDeadLetter("other", "order-2")
		const origin = `came from the queue "other"`
		h.wantText("dead-letters -o refund --queue refunds", origin, "1 to redrive, 1 to skip")

		redrive := "redrive -o refund --yes --queue " + *s.urls["refunds"]
		for _, selection := range []string{"", " --invalid", " order-2", " --renamed-queue mail=refunds"} {
			wantTexts(t, h.exec(redrive+selection, exitRejected), origin, "--renamed-queue")
			s.wantBodies("refunds", "order-1")
			s.wantBodies("dead", "order-2")
		}

		h.exec(redrive+" --renamed-queue mail=refunds,other=refunds", exitOK)
		s.wantBodies("refunds", "order-1", "order-2")
		s.wantBodies("dead")
	})
}

// This only previews the redrive, because the emulator has a single account.
func TestRedriveToAnotherAccountPrintsTheFlagThatItNeeds(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newRefundApp(h)
		s.addDeadLetter("order-1")
		const flag = "--renamed-queue 000000000000/refunds=refunds"
		redrive := "redrive order-1 -o refund --dead-letters refunds-dlq --queue " +
			strings.Replace(s.queue, "000000000000", "111111111111", 1)
		h.wantText(redrive, "does not show that queue's account", "111111111111", flag, "0 to redrive")
		h.wantText(redrive+" "+flag, "1 to redrive")
	})
}

func TestConsoleSkipsAnotherQueuesDeadLettersUnlessItWasRenamed(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newSharedQueues(h, "")
		s.addDeadLetter("refunds", "order-1")
		s.addDeadLetter("other", "order-2")
		const flags = "-o refund --queue refunds --decide"
		h.console(flags, func(b consoletest.BrowserPage) {
			list := b.Get("deadletters").Submit("Poll for messages")
			list.Click("order-2").WantHTML("Stays in the dead-letter queue", `came from the queue "other"`)
			list.Submit("Preview the redrive").Submit("Redrive", "reason=fixed").WantText("Done")
		})
		s.wantBodies("refunds", "order-1")
		s.wantBodies("dead", "order-2")

		h.console(flags+" --renamed-queue other=refunds", func(b consoletest.BrowserPage) {
			previewRedrive(b).Submit("Redrive", "reason=renamed").WantText("Done")
		})
		s.wantBodies("refunds", "order-1", "order-2")
		s.wantBodies("dead")
	})
}

// SQS delivers only the first ten messages of a FIFO group, so redrive must report a dead letter that it cannot reach.
func TestRedriveReachesOrReportsADeadLetterBehindThoseOfAnotherFIFOQueue(t *testing.T) {
	for ahead, want := range map[int]string{9: "redriven to refunds.fifo: 1", 10: "read 10 of about 11"} {
		withCLI(t, func(t *testing.T, h *harness) {
			s := newSharedQueues(h, ".fifo")
			for i := range ahead {
				s.addDeadLetter("other", fmt.Sprint("other-", i))
			}
			s.addDeadLetter("refunds", "order-1")
			wantTexts(t, h.exec("redrive -o refund --queue refunds.fifo --yes", exitRejected), want)
		})
	}
}

func TestInvalidQueueRenamesAreRejected(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const redrive, wrongForm = "redrive -o refund --queue refunds --renamed-queue ", "must have the form old=new"
		const kafka = "redrive -o refund --brokers localhost:9092 --topic refunds --dead-letters dead"
		for line, want := range map[string]string{
			redrive + "other":           wrongForm,
			redrive + "=refunds":        wrongForm,
			redrive + "refunds=other":   wrongForm,
			redrive + "refunds=refunds": wrongForm,
			redrive + "https://sqs.us-east-1.amazonaws.com/000000000000/other=refunds": wrongForm,
			kafka + " --renamed-queue other=refunds":                                   "on Kafka, use --renamed-topic",
			"console -o refund --renamed-queue other=refunds":                          "set --queue",
		} {
			wantTexts(t, h.exec(line, exitUsage), want)
		}
	})
}
