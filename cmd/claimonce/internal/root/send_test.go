package root_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

func TestSendDeliversDuplicatesWithKeyAndTenant(t *testing.T) {
	t.Parallel()
	for name, attributes := range map[string]map[string]string{"mail": nil, "mail.fifo": {"FifoQueue": "true"}} {
		withCLI(t, func(t *testing.T, h *harness) {
			line, client := "send -t acme --queue "+name+" user-17 hello", sqs.NewFromConfig(h.aws())
			h.exec(line, exitFailed) // The queue does not exist yet.
			q, err := client.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
			if err != nil {
				t.Fatal(err)
			}
			h.exec("send --queue "+name+" user-17", exitUsage)
			h.exec("send user-17 hello", exitUsage)
			h.exec(line, 0)
			h.exec(line, 0)
			h.exec("send --queue "+name+" {}", 0)
			out, err := client.ReceiveMessage(t.Context(), &sqs.ReceiveMessageInput{
				QueueUrl: q.QueueUrl, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
			})
			if err != nil || len(out.Messages) != 3 {
				t.Fatalf("%s: got %+v and %v, want three messages", name, out, err)
			}
			m := out.Messages[slices.IndexFunc(out.Messages, func(m types.Message) bool { return *m.Body != "{}" })]
			key, tenant := m.MessageAttributes["Idempotency-Key"].StringValue, m.MessageAttributes["Tenant"].StringValue
			if got := aws.ToString(tenant) + " " + aws.ToString(key) + " " + *m.Body; got != "acme user-17 hello" {
				t.Errorf("%s: got %q, want acme user-17 hello", name, got)
			}
		})
	}
}

func TestSendOnKafka(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "mail")
		h.exec("send --topic mail user-17 hello", exitUsage)
		h.exec("send --queue mail --topic mail --brokers "+brokers+" user-17 hello", exitUsage)
		h.exec("send --topic none --brokers "+brokers+" user-17 hello", exitFailed)
		h.exec("send -t acme --topic mail --brokers "+brokers+" user-17 hello", 0)
		m := client.PollFetches(t.Context()).Records()[0]
		const want = "user-17 hello [{Idempotency-Key user-17} {Tenant acme}]"
		if got := fmt.Sprintf("%s %s %s", m.Key, m.Value, m.Headers); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestSendTakesOperationFromFlagButNotFromEnvironment(t *testing.T) {
	basetest.SkipIfShort(t)
	onEachBroker(t, func(s *refundApp, flags string, _ func(string)) {
		s.env["CLAIMONCE_OPERATION"] = "mail"
		to := strings.NewReplacer("-o refund", "", "--dead-letters refunds.dead", "").Replace(flags)
		s.exec("send "+to+" unnamed 1", 0)
		s.exec("send -o mail "+to+" named 1", 0)
		s.work(35 * time.Minute) // This worker has no routes.
		s.wantState(keyOf("unnamed"), store.StateCompleted)
		s.wantState(keyOf("named"), store.StateAbsent)

		// The operation name must survive the retries, dead-lettering and the redrive.
		s.exec("redrive --invalid --yes "+flags, 0)
		s.change = withMail
		s.work(time.Minute)
		s.wantState(mailKey("named"), store.StateCompleted)
	})
}

func TestMessageWithTenAttributesKeepsItsOperationName(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		ten := []string{"Operation-Name", "mail", "Idempotency-Key", "order-17"}
		for _, name := range "abcdefgh" {
			ten = append(ten, string(name), strings.Repeat("longer than the name ", 2))
		}
		s.put(s.queue, "1", ten...)
		s.work(35 * time.Minute)
		basetest.WantEqual(t, "dead letter's operation",
			s.server.Messages("refunds-dlq")[0].Attributes["Operation-Name"], "mail")
		s.exec("redrive --invalid --yes -o mail --queue refunds", 0)
		basetest.WantEqual(t, "redriven message's operation",
			s.server.Messages("refunds")[0].Attributes["Operation-Name"], "mail")
		s.change = withMail
		s.work(time.Minute)
		s.wantState(mailKey("order-17"), store.StateCompleted)
	})
}

func TestCommandsForALocalQueueAskForAnEndpoint(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		url := newRefundApp(h).queue
		h.arn = "arn:aws:iam::123456789012:user/ann" // The clients have no endpoint.
		for _, command := range []string{"send order-1 {}", "redrive -o refund", "doctor -o refund"} {
			wantTexts(t, h.exec(command+" --queue "+url, exitFailed), "would go to AWS", "set AWS_ENDPOINT_URL")
		}
		// A queue's name doesn't show that it is local, but AWS rejects the emulator's access key.
		h.server.Inject(awstest.FailBefore("GetQueueUrl", http.StatusForbidden, "InvalidClientTokenId"))
		wantTexts(t, h.exec("send order-1 {} --queue refunds", exitFailed), "set AWS_ENDPOINT_URL")
	})
}
