package root_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

const onSQS = "-o refund --queue refunds"

// onlyRefunds extends onSQS with a flag declaring that refund is the only operation on the queue.
const onlyRefunds = "--default-operation refund " + onSQS

func keyFromBody(c *consumer.Config) {
	c.Key, c.Tenant = consumer.KeyField("/order"), consumer.TenantField("/shop")
}

func order(id string) string { return `{"shop":"acme","order":"` + id + `"}` }

// put sends a message and returns its ID. pairs holds alternating attribute names and values.
func (s *refundApp) put(url, body string, pairs ...string) string {
	s.t.Helper()
	attrs := map[string]types.MessageAttributeValue{}
	for i := 0; i < len(pairs); i += 2 {
		attrs[pairs[i]] = types.MessageAttributeValue{DataType: new("String"), StringValue: &pairs[i+1]}
	}
	in := &awssqs.SendMessageInput{QueueUrl: &url, MessageBody: &body, MessageAttributes: attrs}
	if strings.HasSuffix(url, ".fifo") {
		in.MessageGroupId, in.MessageDeduplicationId = new("group"), new(rand.Text())
	}
	out, err := awssqs.NewFromConfig(s.aws()).SendMessage(s.t.Context(), in)
	if err != nil {
		s.t.Fatal(err)
	}
	return *out.MessageId
}

// exhaustReceives receives the queue's messages repeatedly until SQS moves them to the dead-letter queue.
func (s *refundApp) exhaustReceives() {
	s.t.Helper()
	for len(s.server.Messages("refunds")) > 0 {
		in := &awssqs.ReceiveMessageInput{QueueUrl: &s.queue, MaxNumberOfMessages: 10, VisibilityTimeout: 1}
		if _, err := awssqs.NewFromConfig(s.aws()).ReceiveMessage(s.t.Context(), in); err != nil {
			s.t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
	}
}

// onEachBroker runs f once on SQS and once on Kafka. It passes f the fixture, the CLI flags that select its queue or
// topic, and a function that sends a message there.
func onEachBroker(t *testing.T, f func(s *refundApp, flags string, send func(body string))) {
	t.Helper()
	t.Run("SQS", func(t *testing.T) {
		withCLI(t, func(_ *testing.T, h *harness) {
			s := newRefundApp(h)
			var ten []string
			for _, name := range "abcdefghij" {
				ten = append(ten, string(name), "v")
			}
			f(s, onSQS, func(body string) { s.put(s.queue, body, ten...) })
		})
	})
	t.Run("Kafka", func(t *testing.T) {
		withCLI(t, func(t *testing.T, h *harness) {
			s := newRefundApp(h)
			client, brokers := openTopics(h, "refunds", "refunds.dead")
			s.source = func() queue.Source {
				return kafka.Topic("refunds", kafka.Config{
					Brokers: []string{brokers}, Group: "workers", DeadLetter: "refunds.dead", Options: h.kafka,
				})
			}
			f(s, "-o refund --topic refunds --dead-letters refunds.dead --brokers "+brokers, func(body string) {
				record := &kgo.Record{Topic: "refunds", Value: []byte(body)}
				basetest.Must(t, client.ProduceSync(t.Context(), record).FirstErr())
			})
		})
	})
}

func TestDeadLettersWithKeyInBodyAreRedrivenWithoutExtraFlags(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		s.change, s.down = keyFromBody, true
		send(order("a/1"))
		send(order("order-declined"))
		s.work(time.Minute)
		s.down = false
		s.wantText("redrive "+flags, "acme    refund     a/1 ",
			"it runs again; last error: the provider is down\n", "allow-retry",
			"1 to redrive, 1 to skip")
		s.exec("allow-retry order-declined -o refund -t acme --reason reopened --yes", 0)
		s.exec("redrive --yes order-declined "+flags, 0)
		s.console("--decide "+flags, func(b consoletest.BrowserPage) {
			previewRedrive(b).WantHTML("a/1").Submit("Redrive", "reason=fixed").WantText("Done")
		})
		s.work(time.Minute)
		s.wantState(keyOf("a/1"), store.StateCompleted)
		s.wantState(keyOf("order-declined"), store.StateCompleted)
	})
}

func TestSuggestedRedriveHasTheFlagsOfTheWorkersBroker(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		s.change, s.down = keyFromBody, true
		send(order("order-declined"))
		s.work(time.Minute)
		out := s.exec("allow-retry order-declined -o refund -t acme --reason reopened --yes", 0)
		out += s.exec("inspect order-declined -o refund -t acme", 0)
		for _, flag := range []string{"--queue", "--brokers"} {
			if want := strings.Contains(flags, flag); strings.Contains(out, flag) != want {
				s.t.Errorf("got %s, want it to mention %s: %t", out, flag, want)
			}
		}
	})
}

func TestDeadLetterWithoutKeyCanBeRedrivenAfterWorkerIsFixed(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		send(order("typed"))
		send(order("clicked"))
		s.work(20 * time.Second)
		s.wantText("redrive "+flags, "Config.Key", "0 to redrive, 2 to skip")
		s.change = keyFromBody
		s.exec("redrive --invalid --limit 1 --yes "+flags, 0)
		s.console("--decide "+flags, func(b consoletest.BrowserPage) {
			previewRedrive(b).WantHTML("No key").Submit("Redrive", "reason=fixed").WantText("Done")
		})
		s.work(20 * time.Second)
		s.wantState(keyOf("typed"), store.StateCompleted)
		s.wantState(keyOf("clicked"), store.StateCompleted)
	})
}

func TestDeadLetterMovedBySQSIsRedrivenWithoutARecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = keyFromBody
		s.put(s.queue, order("typed"))
		s.put(s.queue, order("clicked"))
		s.exhaustReceives()
		s.wantText("redrive -t other "+onSQS, "no dead letters", "different or unknown: 2")
		s.wantText("redrive --limit 1 --yes "+onlyRefunds,
			"redrive!", "its record was not found", "redriven to refunds: 1")
		s.console("--decide "+onlyRefunds, func(b consoletest.BrowserPage) {
			previewRedrive(b).WantHTML("its record was not found").Submit("Redrive", "reason=fixed").WantText("Done")
		})
		s.work(time.Minute)
		basetest.WantEqual(t, "operations that ran", len(s.runs), 2)
	})
}

func TestRedrivePreviewMarksAGuessedTenant(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = func(c *consumer.Config) { c.Tenant = consumer.TenantField("/shop") }
		s.put(s.queue, order("1001"), queue.DefaultKeyAttribute, "1001")
		s.work(time.Minute)
		s.put(s.queue, order("1001"), queue.DefaultKeyAttribute, "1001", "Tenant", "acme")
		s.put(s.queue, `{"shop":"globex"}`, queue.DefaultKeyAttribute, "1001")
		s.exhaustReceives()
		s.wantText("dead-letters --json -t acme "+onlyRefunds, "the tenant is a guess", "can_pay_again")
		out := s.exec("redrive --yes -t acme "+onlyRefunds, 0)
		for _, text := range []string{"acme?", "completed?", "the tenant is a guess", "redriven to refunds: 2"} {
			if strings.Count(out, text) != 1 {
				t.Errorf("got %s, want %q once", out, text)
			}
		}
	})
}

func TestForgedIdentityCannotChangeRecordsOrLoseDeadLetters(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = keyFromBody
		s.put(s.queue, order("paid"))
		s.work(time.Minute)
		s.seed("victim", false, dedupe.Permanent(errReset))
		before := s.wantState(keyOf("victim"), store.StateFailed)
		s.put(s.queue, order("by-identity"), deadletter.AttributeReason, deadletter.Failed,
			deadletter.AttributeIdentity, dlqmeta.IdentityOf(keyOf("victim"), "a guess").String())
		s.put(s.queue, order("by-attribute"), queue.DefaultKeyAttribute, "victim", "Tenant", "acme")
		s.put(s.queue, order("unpaid"), deadletter.AttributeIdentity, dlqmeta.IdentityOf(keyOf("paid"), "").String())
		s.exhaustReceives()
		s.exec("redrive --invalid --reason all --yes "+onlyRefunds, exitRejected)
		s.work(time.Minute)
		basetest.WantEqual(t, "revision", s.wantState(keyOf("victim"), store.StateFailed).Revision, before.Revision)
		basetest.WantEqual(t, "dead letters", s.dlqDepth(), 2)
		s.wantState(keyOf("unpaid"), store.StateCompleted)
	})
}

func TestRedrivePreservesTheOriginalMessageID(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change, s.down = func(c *consumer.Config) { c.Key = consumer.MessageIDAsKey() }, true
		first := s.put(s.queue, "1")
		s.work(3 * time.Second)
		s.exhaustReceives() // The CLI does not know the tenant, so it cannot find the record.
		s.wantText("redrive --yes "+onlyRefunds, "its record was not found")
		s.work(time.Hour) // This time the worker, not SQS, dead-letters the message.
		s.down = false
		s.wantText("redrive --yes "+onSQS, first, "exhausted")
		s.work(time.Minute)
		s.wantState(keyOf(first), store.StateCompleted)
		basetest.WantEqual(t, "operations that ran", len(s.runs), 1)

		forged := dlqmeta.RecordIdentity{MessageIDs: []string{"somebody-elses"}}
		own := s.put(s.queue, "1", deadletter.AttributeIdentity, forged.String())
		s.work(time.Minute)
		s.wantState(keyOf(own), store.StateCompleted)
		s.wantState(keyOf("somebody-elses"), store.StateAbsent)
	})
}

func TestRedriveDoesNotResetMessageAge(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		// The dead-letter queue retains messages for 14 days.
		s := &refundApp{harness: h, queue: newSQSEnv(h).open(), runs: map[string]int{}}
		s.change, s.down = func(c *consumer.Config) {
			keyFromBody(c)
			c.Dedupe.Window, c.AcceptShortWindow = 24*time.Hour, "a test"
		}, true
		s.put(s.queue, order("withdrawn"))
		s.drainQueue()
		clear(s.runs)
		s.exec("terminate withdrawn -o refund -t acme --reason withdrawn --yes", 0)
		time.Sleep(minWindow - time.Minute)
		s.wantText("redrive "+onSQS, "it is terminated") // The record has not expired yet.
		time.Sleep(time.Hour)
		s.wantText("redrive "+onSQS, "older than the window", "0 to redrive")
		s.exec("redrive withdrawn --invalid --yes "+onSQS, 0)
		s.work(time.Minute)
		s.wantText("redrive "+onSQS, deadletter.OlderThanWindow)
		basetest.WantEqual(t, "runs", s.runs["withdrawn"], 0)
	})
}

func TestDoctorAcceptsAKeyInTheBody(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := &refundApp{harness: h, queue: newSQSEnv(h).open(), change: keyFromBody, runs: map[string]int{}}
		s.put(s.queue, order("a"))
		s.wantText("doctor --sample "+onSQS, "their keys were not checked")
	})
}
