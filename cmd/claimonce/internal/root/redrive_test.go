package root_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A refundApp is a fixture with a refund queue and a worker that consumes it. Set down to simulate a provider outage.
type refundApp struct {
	*harness

	queue  string
	source func() queue.Source    // if set, the worker consumes this source instead of queue
	change func(*consumer.Config) // if set, adjusts the worker's configuration

	mu   sync.Mutex
	down bool
	runs map[string]int
}

func newRefundApp(h *harness) *refundApp {
	h.t.Helper()
	url, _, err := testsetup.MakeQueues(h.t.Context(), awssqs.NewFromConfig(h.aws()), "refunds", "replies")
	if err != nil {
		h.t.Fatal(err)
	}
	return &refundApp{harness: h, queue: url, runs: map[string]int{}}
}

func (s *refundApp) send(id string, more ...string) {
	s.t.Helper()
	attrs := map[string]types.MessageAttributeValue{}
	for _, name := range append([]string{queue.DefaultKeyAttribute}, more...) {
		attrs[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &id}
	}
	if id == "" {
		clear(attrs)
	}
	if strings.HasSuffix(s.queue, "-dlq") {
		attrs[deadletter.AttributeSource] = stringAttribute("refunds")
	}
	_, err := awssqs.NewFromConfig(s.aws()).SendMessage(s.t.Context(), &awssqs.SendMessageInput{
		QueueUrl: &s.queue, MessageBody: aws.String(`1`), MessageAttributes: attrs,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	time.Sleep(time.Second)
}

func stringAttribute(value string) types.MessageAttributeValue {
	return types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
}

// work runs the worker for the duration d.
func (s *refundApp) work(d time.Duration) {
	s.t.Helper()
	source, err := sqs.New(awssqs.NewFromConfig(s.aws()), s.queue, sqs.Config{})
	if err != nil {
		s.t.Fatal(err)
	}
	store, err := dynamo.New(dynamodb.NewFromConfig(s.aws()), "claimonce", dynamo.Config{})
	if err != nil {
		s.t.Fatal(err)
	}
	cfg := consumer.Config{
		Operation: "refund", Source: source, Store: store, Handler: consumer.JSON(s.refund),
		Recovery: dedupetest.RecoveryWithoutLookups(), Tenant: consumer.FixedTenant("acme"),
		Dedupe:         dedupe.Config{MaxAttempts: 5},
		UnknownTimeout: time.Minute,
		Logger:         slog.New(slog.DiscardHandler),
	}
	dedupetest.SlowDownReconciler(&cfg.Dedupe)
	if s.source != nil {
		cfg.Source = s.source()
	}
	if s.change != nil {
		s.change(&cfg)
	}
	c, err := consumer.New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	if err := c.Run(ctx); err != nil {
		s.t.Fatal(err)
	}
}

func (s *refundApp) refund(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := op.Key().ID
	s.runs[id]++
	switch {
	case id == "order-declined" && s.down:
		return "", dedupe.Permanent(errors.New("the account is closed"))
	case id == "order-lost":
		return dedupe.Step(ctx, op, "pay-back", func(context.Context, string) (string, error) { return "", errReset })
	case s.down:
		return "", errors.New("the provider is down")
	}
	return "done", nil
}

// lookupGivesUp configures the worker to give up after one failed lookup, so that only an operator can resolve
// order-lost.
func (s *refundApp) lookupGivesUp() {
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, errReset }
	s.change = func(c *consumer.Config) {
		c.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("pay-back", find))
		c.Reconciler.MaxLookups = 1
	}
}

func (s *refundApp) dlqDepth() int { return len(s.server.Messages("refunds-dlq")) }

// This test covers the life cycle of a dead letter: the cause is fixed, the message is redriven, and it runs once.
func TestADeadLetterIsRedrivenAndRunsOnce(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.lookupGivesUp()
		s.down = true
		var ten []string
		for i := range 9 {
			ten = append(ten, fmt.Sprintf("More-%d", i))
		}
		s.send("order-1", ten...)
		s.send("order-declined")
		s.send("order-lost")
		s.send("")
		s.work(time.Hour)
		if s.dlqDepth() != 4 {
			t.Fatalf("%d dead letters, want 4", s.dlqDepth())
		}
		s.down = false
		ran := maps.Clone(s.runs)
		s.exec("redrive -o refund --queue refunds", 0)
		if s.dlqDepth() != 4 {
			t.Fatalf("got %d dead letters after a preview, want 4", s.dlqDepth())
		}
		s.exec("redrive -o refund --queue refunds --yes", exitRejected)
		s.work(time.Hour)
		// The preview prints an expiry time, and the worker's shutdown time varies with its last poll. Advance the
		// clock to a fixed time to keep the golden file stable.
		time.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(10 * time.Minute)))
		s.exec("allow-retry order-declined -o refund -t acme --reason still~owed --yes", 0)
		s.exec("redrive -o refund --queue refunds --yes order-declined", 0)
		s.work(time.Hour)
		s.exec("redrive -o refund --queue refunds", 0)
		for id, more := range map[string]int{"order-1": 1, "order-declined": 1, "order-lost": 0} {
			if got := s.runs[id] - ran[id]; got != more {
				t.Errorf("%s ran %d more times, want %d", id, got, more)
			}
		}
		s.wantState(keyOf("order-1"), store.StateCompleted)
		s.wantState(keyOf("order-declined"), store.StateCompleted)
		s.wantState(keyOf("order-lost"), store.StateUnknown)
		if s.dlqDepth() != 2 {
			t.Errorf("%d dead letters remain, want the 2 that must not be redriven", s.dlqDepth())
		}
		s.golden("redrive")
	})
}

// After a preview, all dead letters must be visible again immediately, no matter how many there are.
func TestRedrivePreviewLeavesDeadLettersVisible(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.queue += "-dlq"
		for range 38 {
			s.send("")
		}
		for range 3 {
			if out := s.exec("redrive -o refund --queue refunds", 0); !strings.Contains(out, "38 to redrive") {
				t.Errorf("got %s, want 38", out[max(0, len(out)-200):])
			}
		}
	})
}

// On a FIFO queue, a group's later messages can be received only after the earlier ones are deleted, so a large group
// takes several redrives. No message may be lost or reordered along the way.
func TestRedrivePreservesFIFOGroupOrder(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.suffix, w.queue["FifoQueue"], w.dead["FifoQueue"] = ".fifo", "true", "true"
		w.open()
		client := awssqs.NewFromConfig(h.aws())
		for i := range 12 {
			id := fmt.Sprintf("k-%02d", i)
			attributes := map[string]types.MessageAttributeValue{
				queue.DefaultKeyAttribute:  stringAttribute(id),
				deadletter.AttributeSource: stringAttribute("refunds.fifo"),
			}
			if i < 5 { // Simulate five dead letters from a worker, which records the send time. SQS moved the rest.
				attributes[deadletter.AttributeSentAt] = types.MessageAttributeValue{
					DataType: aws.String("String"), StringValue: aws.String(time.Now().UTC().Format(time.RFC3339Nano)),
				}
			}
			_, err := client.SendMessage(t.Context(), &awssqs.SendMessageInput{
				QueueUrl:    aws.String("http://aws.invalid/000000000000/refunds-dlq.fifo"),
				MessageBody: &id, MessageGroupId: aws.String("g"), MessageDeduplicationId: &id,
				MessageAttributes: attributes,
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, says := range []string{
			"redriven to refunds.fifo: 10", "redriven to refunds.fifo: 2", "no dead letters",
		} {
			if out := h.exec("redrive -o refund --queue refunds.fifo --yes", 0); !strings.Contains(out, says) {
				t.Errorf("got %s, want %q", out, says)
			}
		}
		for i, m := range h.server.Messages("refunds.fifo") {
			if m.Body != fmt.Sprintf("k-%02d", i) {
				t.Errorf("message %d is out of order: got %s", i, m.Body)
			}
		}
		if n := len(h.server.Messages("refunds.fifo")); n != 12 {
			t.Errorf("%d messages were redriven, want 12", n)
		}
	})
}

func TestRedriveIncludesOnlyTheSelectedDeadLetters(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.queue += "-dlq"
		id := keyOf("acme").StoreID()
		s.send("acme", "Tenant") // The Tenant attribute gets the same value as the key.
		s.send(id, "Tenant")
		for _, selection := range []string{id, "-t acme"} {
			h.wantText("redrive -o refund --queue refunds "+selection, "1 to redrive")
		}
	})
}

func TestRedriveFailsIfItsHoldOnDeadLettersExpires(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.queue += "-dlq"
		s.send("order-1")
		h.exec("redrive -o refund --queue refunds --rate 0.001 --yes", exitRejected)
		h.wantText("redrive -o refund --queue refunds --yes", "redriven to refunds: 1")
	})
}

func TestSlowRedriveKeepsDeadLettersInvisible(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.queue += "-dlq"
		for i := range 12 {
			s.send(fmt.Sprint("order-", i))
		}
		// At this rate, the redrive takes 40 minutes.
		h.wantText("redrive -o refund --queue refunds --rate 0.005 --yes", "redriven to refunds: 12")
	})
}

func TestRedriveFlagsDeadLettersThatCouldPayTwice(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.queue += "-dlq"
		s.send("order-1")
		h.wantText("redrive "+onlyRefunds, "redrive!", "not found", "1 marked with ! can take effect twice")
		if out := h.exec("redrive -o refund --queue refunds --json", 0); !strings.Contains(out, "can_pay_again") {
			t.Errorf("got %s, want can_pay_again", out)
		}
	})
}

// nextCommand returns the last command suggested in out, in the format that [harness.exec] expects.
func nextCommand(t *testing.T, out string) string {
	t.Helper()
	all := strings.Split(out, "\n  claimonce ")
	line, _, _ := strings.Cut(all[len(all)-1], "\n")
	args, err := shellArgs("claimonce " + strings.ReplaceAll(line, cli.Placeholder, "fixed"))
	if err != nil || len(all) == 1 {
		t.Fatalf("got %s and %v, want a suggested command", out, err)
	}
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], " ", "~")
	}
	return strings.Join(args, " ")
}

func TestRedriveSuggestsNextCommandWithoutFalseWarnings(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.down = true
		s.send("order-declined")
		s.send("")
		s.work(time.Minute)
		preview := h.exec(nextCommand(t, h.exec("redrive -o refund --queue refunds", 0)), 0)
		basetest.WantEqual(t, "dead letters after the preview", s.dlqDepth(), 2)
		h.exec("allow-retry order-declined -o refund -t acme --reason owed --yes", 0)
		out := preview + h.exec(nextCommand(t, preview), 0)
		if s.dlqDepth() != 0 {
			t.Errorf("got %s, want both dead letters sent back", out)
		}
		for _, part := range []string{"!", "redrive with --invalid", "4:acme"} {
			if strings.Contains(out, part) {
				t.Errorf("got %s, want it not to contain %q", out, part)
			}
		}
	})
}

// Both dead letters must be skipped, even though one of them predates the termination and has a different reason.
func TestRedriveSkipsAllDeadLettersOfATerminatedOperation(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.send("order-lost")
		s.work(time.Hour)
		h.exec("terminate --verified 4:acme6:refundorder-lost --reason closed --yes", 0)
		s.send("order-lost")
		s.work(time.Minute)
		out := h.exec("redrive -o refund --queue refunds --invalid --yes", exitRejected)
		wantTexts(t, out, "it is terminated (closed)", "0 to redrive, 2 to skip")
		basetest.WantEqual(t, "dead letters", s.dlqDepth(), 2)
	})
}

// The dedupe window is set to one day so that it expires while the brokers still retain the dead letters.
func TestDeadLetterOlderThanWindowRunsOnlyIfItHasARecord(t *testing.T) {
	basetest.SkipIfShort(t)
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		s.down = true
		s.change = func(c *consumer.Config) {
			keyFromBody(c)
			c.Dedupe.Window, c.AcceptShortWindow = day, "a test"
		}
		fixed := s.change
		s.change = func(c *consumer.Config) {
			fixed(c)
			c.Handler = consumer.Call(func(context.Context, string, bool) (string, error) { return "id", nil })
		}
		send(order("order-malformed"))
		s.work(time.Minute)
		s.change = fixed
		send(order("order-kept"))
		s.work(time.Hour)
		// Only the exhausted refund has a record, which does not expire while it is on the attention list.
		<-time.After(2 * day)

		s.down, s.runs = false, map[string]int{}
		s.wantText("redrive "+flags, "1 to redrive", "older than the window")
		s.exec("redrive --invalid --yes "+flags, 0)
		s.work(time.Minute)
		s.wantState(keyOf("order-kept"), store.StateCompleted)
		basetest.WantEqual(s.t, "runs with a record", s.runs["order-kept"], 1)
		// The redrive preserves the original send time. Otherwise this message would have looked new and been run.
		basetest.WantEqual(s.t, "runs without a record", s.runs["order-malformed"], 0)
		s.wantText("redrive "+flags, "order-malformed", deadletter.OlderThanWindow)
	})
}

// A dead letter's detail starts with the record's reason and is truncated if it is too long. A long reason must not
// push out the warning that follows it.
func TestDeadLetterWithManyStepsKeepsItsWarningAndIdentity(t *testing.T) {
	basetest.SkipIfShort(t)
	long := errors.New(strings.Repeat("no ", rules.MaxReasonBytes))
	for _, last := range []error{dedupe.NotCommitted(long), dedupe.Permanent(long), long} {
		withCLI(t, func(t *testing.T, h *harness) {
			s := newRefundApp(h)
			s.longLoop(&last)
			s.put(s.queue, order("p-1"))
			s.work(time.Hour)
			in := &awssqs.ReceiveMessageInput{QueueUrl: new(s.queue + "-dlq"), MessageAttributeNames: []string{"All"}}
			out, err := awssqs.NewFromConfig(s.aws()).ReceiveMessage(t.Context(), in)
			if err != nil || len(out.Messages) != 1 {
				t.Fatalf("got %v and %v, want one dead letter", out, err)
			}
			for name, parts := range map[string][]string{
				deadletter.AttributeDetail: {
					"partial (completed steps", "31 in all", "never resend it under another key",
				},
				deadletter.AttributeIdentity: {`"key":"p-1"`},
			} {
				got := aws.ToString(out.Messages[0].MessageAttributes[name].StringValue)
				for _, part := range parts {
					if !strings.Contains(got, part) {
						t.Errorf("%s: got %s, want %q", name, got, part)
					}
				}
			}
		})
	}
}
