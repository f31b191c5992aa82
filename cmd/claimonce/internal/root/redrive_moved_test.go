package root_test

import (
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// crashOnTheLastDelivery receives a message without acking it, so that SQS moves it to the dead-letter queue. A
// non-empty earlierReason simulates a message that was previously redriven by AWS, which preserves all attributes,
// including the old dead-letter reason.
func crashOnTheLastDelivery(h *harness, earlierReason string) {
	h.t.Helper()
	w := newSQSEnv(h)
	w.receives = "1"
	url := w.open()
	attributes := map[string]types.MessageAttributeValue{
		queue.DefaultKeyAttribute:       {DataType: new("String"), StringValue: new("order-1")},
		queue.DefaultOperationAttribute: {DataType: new("String"), StringValue: new("refund")},
	}
	if earlierReason != "" {
		attributes[deadletter.AttributeReason] = types.MessageAttributeValue{
			DataType: new("String"), StringValue: &earlierReason,
		}
	}
	client := awssqs.NewFromConfig(h.aws())
	_, err := client.SendMessage(h.t.Context(), &awssqs.SendMessageInput{
		QueueUrl: &url, MessageBody: new("1"), MessageAttributes: attributes,
	})
	basetest.Must(h.t, err)
	for range 2 {
		_, err = client.ReceiveMessage(h.t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: &url})
		basetest.Must(h.t, err)
		time.Sleep(2 * time.Minute)
	}
}

func TestCLIAndConsoleShowThatSQSMovedADeadLetter(t *testing.T) {
	const redrive = "redrive -o refund --queue refunds"
	for earlierReason, plan := range map[string]string{
		"":                       "1 marked with !",
		deadletter.MalformedBody: "1 marked with !", // The worker has since been fixed and may have run it.
		deadletter.Terminated:    "0 to redrive",    // The refund may have been paid manually.
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			crashOnTheLastDelivery(h, earlierReason)
			out := h.exec(redrive, 0)
			wantTexts(t, out, "order-1", "1 moved by SQS", plan)
			if earlierReason != "" && strings.Contains(out, earlierReason) {
				t.Errorf("output contains the stale dead-letter reason:\n%s", out)
			}
			h.wantText(redrive+" --json", `"moved_by_sqs":true`)
			h.console("-o refund --queue refunds --decide", func(p consoletest.BrowserPage) {
				p.Get("deadletters").Submit("Poll for messages").WantHTML("Moved by SQS").
					Click("order-1").WantHTML("last delivery", "Moved by SQS")
			})
		})
	}
}

func TestRedriveFailsIfAMovedDeadLetterMayHaveTheKey(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.receives = "1"
		s := &refundApp{harness: h, queue: w.open()}
		s.put(s.queue, order("order-17"))
		s.put(s.queue, "1", queue.DefaultKeyAttribute, "order-18")
		s.exhaustReceives()
		wantTexts(t, s.exec("redrive order-17 -t acme --yes "+onSQS, exitRejected), "key or tenant (1)",
			"\n  claimonce console --decide -o refund --queue refunds\n")
		wantTexts(t, s.exec("dead-letters order-17 -o mail --type sent=mail --table claimonce "+onSQS, exitRejected),
			"console --decide -o mail -o refund --type sent=mail --queue refunds --table claimonce\n")
		basetest.WantEqual(t, "dead letters", s.dlqDepth(), 2)
		s.wantText("redrive order-18 --yes "+onSQS, "redriven to refunds: 1")
	})
}
