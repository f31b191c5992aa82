//go:build integration

package sqs_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/accounttest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// serverVisibility is the shortest visibility timeout that the source accepts. It is kept short because the tests wait
// in real time for it to expire.
const serverVisibility = 3 * time.Second

// newServerHarness creates a new queue and dead-letter queue on the server that serverClient connects to.
func newServerHarness(t *testing.T) *harness {
	t.Helper()
	h := &harness{t: t, client: serverClient(t)}
	name := accounttest.UniqueName("t-")
	h.dead = h.makeQueue(name+"-dead", map[string]string{"MessageRetentionPeriod": "1209600"})
	h.queue = h.makeQueue(name, map[string]string{
		"VisibilityTimeout": fmt.Sprint(queueVisibility(t).Seconds()), "RedrivePolicy": h.policy(h.dead, 1000),
	})
	return h
}

// When one of several concurrent extensions fails, only the affected message gets the error.
func TestServerExtendFailsOnlyForAckedMessage(t *testing.T) {
	t.Parallel()
	h := newServerHarness(t)
	s := h.open(adapter.Config{})
	h.sendMany(9)
	msgs := h.take(s, 9)
	if err := s.Ack(t.Context(), msgs[4]); err != nil {
		t.Fatal(err)
	}
	for i, err := range each(msgs, func(m *queue.Message) error { return s.Extend(t.Context(), m) }) {
		if i != 4 && err != nil || i == 4 && !errors.Is(err, queue.ErrNotHeld) {
			t.Errorf("extension %d: got %v, want ErrNotHeld only for the deleted message", i, err)
		}
	}
	for i, err := range each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) }) {
		if err != nil {
			t.Errorf("ack %d: %v", i, err)
		}
	}
	if left := drain(t, h.client, h.queue); len(left) > 0 {
		t.Errorf("got %d messages after all were acked", len(left))
	}
}

// One of the messages has been deleted by another consumer, so every server treats its receipt handle as invalid.
func TestServerNackFailsOnlyForDeletedMessage(t *testing.T) {
	t.Parallel()
	h := newServerHarness(t)
	s := h.open(adapter.Config{VisibilityTimeout: 60 * time.Second})
	h.sendMany(5)
	msgs := h.take(s, 5)
	one, err := adapter.New(h.client, h.queue, adapter.Config{VisibilityTimeout: 60 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Nack(t.Context(), msgs[2], 0); err != nil {
		t.Fatal(err)
	}
	if err := one.Ack(t.Context(), h.take(one, 1)[0]); err != nil {
		t.Fatal(err)
	}
	for i, err := range each(msgs, func(m *queue.Message) error { return s.Nack(t.Context(), m, 0) }) {
		if i != 2 && err != nil || i == 2 && !errors.Is(err, queue.ErrNotHeld) {
			t.Errorf("nack %d: got %v, want ErrNotHeld only for the deleted message", i, err)
		}
	}
	if left := drain(t, h.client, h.queue); len(left) != 4 {
		t.Errorf("got %d messages back, want 4", len(left))
	}
}

// serverClient connects to the emulator at CLAIMONCE_SQS_ENDPOINT or, if verifyaws runs the tests, to the AWS account.
func serverClient(t *testing.T) *sqs.Client {
	t.Helper()
	if accounttest.Enabled() {
		return sqs.NewFromConfig(accounttest.Config(t))
	}
	endpoint := os.Getenv("CLAIMONCE_SQS_ENDPOINT")
	if endpoint == "" {
		t.Fatal("CLAIMONCE_SQS_ENDPOINT is not set: point it at an SQS server, for example http://127.0.0.1:4566")
	}
	return sqs.New(sqs.Options{
		Region: "us-east-1", BaseEndpoint: aws.String(endpoint),
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	})
}

func TestServerDeadLetterPreservesAttributeTypes(t *testing.T) {
	t.Parallel()
	h := newServerHarness(t)
	s := h.open(adapter.Config{})
	sent := map[string]types.MessageAttributeValue{
		queue.DefaultKeyAttribute: {DataType: aws.String("String"), StringValue: aws.String("k")},
		"Count":                   {DataType: aws.String("Number.int"), StringValue: aws.String("42")},
		"Picture":                 {DataType: aws.String("Binary.png"), BinaryValue: []byte{0, 0xff, 0x89}},
	}
	if _, err := h.client.SendMessage(t.Context(), &sqs.SendMessageInput{
		QueueUrl: &h.queue, MessageBody: aws.String("body ключ"), MessageAttributes: sent,
	}); err != nil {
		t.Fatal(err)
	}
	m := h.take(s, 1)[0]
	deadLetter := queue.Settlement{
		Reason: deadletter.Exhausted, Detail: "bell \a and ключ", Identity: "{}", Attempts: 5,
	}
	if err := s.DeadLetter(t.Context(), m, deadLetter); err != nil {
		t.Fatal(err)
	}
	out, err := h.client.ReceiveMessage(t.Context(), &sqs.ReceiveMessageInput{
		QueueUrl: &h.dead, WaitTimeSeconds: 5, MessageAttributeNames: []string{"All"},
	})
	if err != nil || len(out.Messages) != 1 || aws.ToString(out.Messages[0].Body) != "body ключ" {
		t.Fatalf("got %+v, %v, want the dead letter", out, err)
	}
	got := out.Messages[0].MessageAttributes
	for name, want := range sent {
		a := got[name]
		if aws.ToString(a.DataType) != *want.DataType ||
			aws.ToString(a.StringValue) != aws.ToString(want.StringValue) ||
			string(a.BinaryValue) != string(want.BinaryValue) {
			t.Errorf("%s: got %s %q %q", name, aws.ToString(a.DataType), aws.ToString(a.StringValue), a.BinaryValue)
		}
	}
	for name, want := range map[string]string{
		deadletter.AttributeReason: deadletter.Exhausted, deadletter.AttributeDetail: "bell ? and ключ",
		deadletter.AttributeIdentity: "{}", deadletter.AttributeAttempts: "5",
	} {
		if a := aws.ToString(got[name].StringValue); a != want {
			t.Errorf("%s: got %q, want %q", name, a, want)
		}
	}
}

func TestServerCheckReadsRetentionAndDetectsMissingQueue(t *testing.T) {
	t.Parallel()
	h := newServerHarness(t)
	s := h.open(adapter.Config{})
	if err := s.Check(t.Context()); err != nil {
		t.Error(err)
	}
	if got, err := s.Describe().MaxRedeliveryAge(t.Context()); err != nil || got != 14*24*time.Hour {
		t.Errorf("got %v, %v, want the dead-letter queue's 14 days", got, err)
	}
	h.queue += "-missing"
	missing := h.open(adapter.Config{})
	wantError(t, missing.Check(t.Context()), true, "does not exist")
	_, err := h.open(adapter.Config{VisibilityTimeout: 30 * time.Second}).Receive(t.Context(), 1)
	wantError(t, err, true, "does not exist")
}

// shortPolls speeds up the tests, because Close waits for any poll that is in flight.
var shortPolls = adapter.Config{WaitTime: 2 * time.Second}

func TestServerContract(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	harness := contractHarness(t, func() *sqs.Client { return serverClient(t) },
		shortPolls, false, queueVisibility(t))
	harness.KnownFailures = knownFailures(t, false)
	adaptertest.Run(t, harness)
}

func TestServerContractFIFO(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	harness := contractHarness(t, func() *sqs.Client { return serverClient(t) },
		shortPolls, true, queueVisibility(t))
	harness.KnownFailures = knownFailures(t, true)
	adaptertest.Run(t, harness)
}

// queueVisibility returns the visibility timeout for a test's queue. It is doubled on moto, where calls can be blocked
// by long polls, so an extension may arrive late.
func queueVisibility(t *testing.T) time.Duration {
	t.Helper()
	if accounttest.Enabled() {
		return 5 * serverVisibility // Some tests make dozens of round trips while they hold a message.
	}
	if serverName(t) == "moto" {
		return 2 * serverVisibility
	}
	return serverVisibility
}

// knownFailures returns the contract tests that the server is known to fail, as listed in testdata/servers.txt.
func knownFailures(t *testing.T, fifo bool) map[string]adaptertest.KnownFailure {
	t.Helper()
	list, err := os.ReadFile("testdata/servers.txt")
	if err != nil {
		t.Fatal(err)
	}
	server, queue, known := serverName(t), "standard", map[string]adaptertest.KnownFailure{}
	if fifo {
		queue = "fifo"
	}
	for line := range strings.Lines(string(list)) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		if len(cells) == 4 && cells[0] == server && cells[1] == queue {
			known[cells[2]] = adaptertest.KnownFailure{
				Reason: server + " " + cells[3], Flaky: strings.HasPrefix(cells[3], "sometimes "),
			}
		}
	}
	return known
}

func drain(t *testing.T, client *sqs.Client, queue string) []queue.Message {
	t.Helper()
	all, err := drainQueue(t.Context(), client, queue)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// knownDeviations lists the SQS rules that each third-party server is known to violate. To keep the list accurate, the
// test fails if a server violates an unlisted rule or follows a listed one.
func knownDeviations() map[string][]string {
	return map[string][]string{
		"localstack": {
			"an id is recognized in its group only, if the queue says so",
			"a receive is repeated by its attempt id",
		},
		"ministack": {"a receive is repeated by its attempt id"},
		"moto": {
			"an id is recognized for five minutes, though its message is deleted",
			"an id is recognized in its group only, if the queue says so",
			"a receive is repeated by its attempt id",
		},
	}
}

// This test reports where the server's deduplication behavior differs from that of SQS.
// Reported elsewhere: emulators deduplicated differently from AWS. https://github.com/softwaremill/elasticmq/issues/354
func TestServerHasOnlyKnownDeviationsFromSQS(t *testing.T) {
	accounttest.EmulatorOnly(t, "it tests the emulator rather than the adapter")
	basetest.SkipIfShort(t)
	t.Parallel()
	server := serverName(t)
	expected, known := knownDeviations()[server]
	for _, d := range deviations() {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			err := d.ask(t.Context(), serverClient(t))
			listed := slices.Contains(expected, d.name)
			switch {
			case err == nil && listed:
				t.Errorf("%s now follows this rule: remove it from the list of known deviations", server)
			case err == nil:
			case listed:
				t.Logf("%s has a known deviation from SQS: %v", server, err)
			case known:
				t.Errorf("%s has an unexpected deviation from SQS: %v", server, err)
			default:
				t.Skipf("skipping because this unrecognized server deviates from SQS: %v", err)
			}
		})
	}
}

// serverName identifies the server by probing URL paths that are unique to each emulator.
func serverName(t *testing.T) string {
	t.Helper()
	if accounttest.Enabled() {
		return "AWS"
	}
	for name, path := range map[string]string{
		"ministack": "/_ministack/health", "moto": "/moto-api/", "localstack": "/_localstack/info",
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
			strings.TrimSuffix(os.Getenv("CLAIMONCE_SQS_ENDPOINT"), "/")+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			return name
		}
	}
	return "unknown"
}

// A message that already has the maximum of ten attributes can be dead-lettered on a third-party server. Its original
// attributes can be restored, and it keeps its send time when it is moved back.
func TestServerDeadLetterPreservesAllTenAttributes(t *testing.T) {
	t.Parallel()
	h := newServerHarness(t)
	s := h.open(adapter.Config{})
	sent := tenAttrs("X", value("Binary.png", "\x00\xff"))
	h.put(h.queue, "body", sent)
	m := h.take(s, 1)[0]
	first := m.SentAt
	if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
		t.Fatal(err)
	}
	out, err := h.client.ReceiveMessage(t.Context(), &sqs.ReceiveMessageInput{
		QueueUrl: &h.dead, WaitTimeSeconds: 5, MessageAttributeNames: []string{"All"},
	})
	if err != nil || len(out.Messages) != 1 {
		t.Fatalf("got %+v, %v, want one dead letter", out, err)
	}
	dead := out.Messages[0]
	if _, there := dead.MessageAttributes["X"]; there || len(dead.MessageAttributes) != 10 {
		t.Errorf("got\n%s\nwant ten attributes without X", dump(dead.MessageAttributes))
	}
	if got, err := adapter.Restore(dead.MessageAttributes); err != nil || dump(got) != dump(sent) {
		t.Errorf("got %v and\n%s\nwant\n%s", err, dump(got), dump(sent))
	}
	h.put(h.queue, *dead.Body, dead.MessageAttributes)
	if m := h.take(s, 1)[0]; !m.SentAt.Equal(first) || m.DecodeErr != nil {
		t.Errorf("after the move back: got SentAt %v, DecodeErr %v, want SentAt %v", m.SentAt, m.DecodeErr, first)
	}
}

func TestServerAcceptsOutboxMessages(t *testing.T) {
	t.Parallel()
	h := newServerHarness(t)
	fifo := h.makeQueue(accounttest.UniqueName("t-")+".fifo", map[string]string{"FifoQueue": "true"})
	for _, queue := range []string{h.queue, fifo} {
		var all []dedupe.OutboxMessage
		var want []string
		for i := range 11 {
			m := outboxMessage(queue, i)
			m.Group = "g"
			all, want = append(all, m), append(want, string(m.Body))
		}
		sender := adapter.NewSender(adapter.SenderConfig{Client: h.client})
		if err := sender.Send(t.Context(), outboxBatch(all...)); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, m := range drain(t, h.client, queue) {
			got = append(got, string(m.Body))
			if key, ok, err := m.Attribute("Idempotency-Key"); !ok || err != nil || key == "" {
				t.Errorf("%s has no key", m.Body)
			}
		}
		if queue == h.queue {
			slices.Sort(got)
			slices.Sort(want)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
