package root_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This benchmark is written as a test because only tests can use fake time, which does not account for CPU time.
func TestEveryInterfaceKeepsUpWithALargeInput(t *testing.T) {
	basetest.SkipUnlessLong(t)
	timeInterfaces(t, func(e *discardEnv) {
		e.useAuditTable()
		e.store = orPanic(dynamo.New(dynamodb.NewFromConfig(e.aws()), "claimonce", dynamo.Config{}))
	})
}

// callers is how many calls a timing makes at once. It equals a worker's default number of handlers.
const callers = 16

// A timing runs each interface on n keys.
type timing struct {
	*discardEnv

	n int
}

func timeInterfaces(t *testing.T, openStore func(*discardEnv)) {
	if basetest.Race {
		basetest.SkipToJob(t, "release/bench", "too slow under the race detector")
	}
	for _, n := range []int{7, 1303} {
		run := func(name string, open func(*discardEnv), f func(timing)) {
			t.Run(fmt.Sprint(n, "/", name), func(t *testing.T) {
				now := time.Now()
				withCLI(t, func(_ *testing.T, h *harness) {
					time.Sleep(time.Until(now)) // A real database has the real time.
					e := &discardEnv{refundApp: &refundApp{harness: h}}
					open(e)
					openStore(e)
					f(timing{e, n})
				})
			})
		}
		openSQS := func(e *discardEnv) { e.openSQS("") }
		run("workers/SQS", openSQS, timing.workers)
		run("workers/Kafka", (*discardEnv).openKafka, timing.workers)
		run("dead-letters/SQS", openSQS, timing.deadLetters)
		run("dead-letters/Kafka", (*discardEnv).openKafka, timing.deadLetters)
		run("calls", openSQS, timing.calls)
		run("commands", openSQS, timing.commands)
	}
}

// report logs a row of the table, and fails if a large input is handled at less than minRate keys a second.
func (m timing) report(name string, minRate float64, took time.Duration) {
	m.t.Helper()
	rate := float64(m.n) / took.Seconds()
	m.t.Logf("| %s | %d | %.2f s | %.0f round trips | %.1f/s |", name, m.n, took.Seconds(),
		float64(took)/float64(roundTrip), rate)
	if m.n > 1000 && rate < minRate {
		m.t.Errorf("%s: got %.0f keys a second, want at least %.0f", name, rate, minRate)
	}
}

func (m timing) command(name string, minRate float64, line string) {
	m.t.Helper()
	m.report(name, minRate, m.timed(func() {
		if code, _, stderr := m.run(line); code != exitOK {
			m.t.Errorf("%s: exit %d\n%.1500s", line, code, stderr)
		}
	}))
}

func (m timing) keys(prefix string) (ids []string) {
	for i := range m.n {
		ids = append(ids, fmt.Sprint(prefix, "-", i))
	}
	return ids
}

func (m timing) forEachKey(prefix string, f func(id string)) {
	var wg sync.WaitGroup
	ids := m.keys(prefix)
	for first := range callers {
		wg.Go(func() {
			for i := first; i < len(ids); i += callers {
				f(ids[i])
			}
		})
	}
	wg.Wait()
}

// enqueue sends a message for each key. On Kafka, each has its own record key, so that they can run concurrently.
func (m timing) enqueue(prefix string) {
	if m.cluster == nil {
		m.forEachKey(prefix, func(id string) { m.produce(false, "1", queue.DefaultKeyAttribute, id) })
		return
	}
	client := orPanic(kgo.NewClient(append(m.kafka, kgo.SeedBrokers(m.cluster.ListenAddrs()...))...))
	defer client.Close()
	for _, id := range m.keys(prefix) {
		client.Produce(m.t.Context(), &kgo.Record{
			Topic: "refunds", Key: []byte(id), Value: []byte("1"),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(id)}},
		}, nil)
	}
	basetest.Must(m.t, client.Flush(m.t.Context()))
}

func (m timing) workerConfig(handler consumer.Handler) consumer.Config {
	cfg := consumer.Config{
		Operation: "refund", Store: m.store, Handler: handler, Recovery: dedupe.SameKey(30 * day),
		Logger: slog.New(slog.DiscardHandler),
	}
	if m.cluster != nil {
		cfg.Source = m.source()
	} else {
		cfg.Source = orPanic(sqs.New(awssqs.NewFromConfig(m.aws()), m.queue, sqs.Config{}))
	}
	return cfg
}

// workers times a worker from its start until its last handler returns, and then the outbox on the same broker.
func (m timing) workers() {
	var finished sync.WaitGroup
	pay := func(context.Context, string) (string, error) { return "re_1", nil }
	for _, c := range []struct {
		name    string
		minRate float64
		handler consumer.Handler
	}{
		{"Job", 230, consumer.Job(func(context.Context, int) error { finished.Done(); return nil })},
		{"Call", 230, consumer.Call(func(context.Context, string, int) (string, error) {
			finished.Done()
			return "re_1", nil
		})},
		{"steps", 100, consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ int) (id string, err error) {
			defer finished.Done()
			for _, step := range []string{"hold", "pay", "post"} {
				if id, err = dedupe.Step(ctx, op, step, pay); err != nil {
					break
				}
			}
			return id, err
		})},
	} {
		m.enqueue(c.name)
		finished.Add(m.n)
		ctx, stop := context.WithCancel(m.t.Context())
		var worker sync.WaitGroup
		m.report(c.name, c.minRate, m.timed(func() {
			cfg := m.workerConfig(c.handler)
			if c.name == "Job" {
				cfg.Recovery = dedupe.AtLeastOnce()
			}
			w := orPanic(consumer.New(cfg))
			worker.Go(func() { orPanic(0, w.Run(ctx)) })
			finished.Wait()
		}))
		stop()
		worker.Wait()
	}
	m.report("outbox", 130, m.timed(m.sendThroughOutbox))
}

func (m timing) sendThroughOutbox() {
	cfg, to := dedupe.Config{Sender: sqs.NewSender(sqs.SenderConfig{Client: awssqs.NewFromConfig(m.aws())})}, m.queue
	if m.cluster != nil {
		sender := kafka.NewSender(kafka.SenderConfig{Brokers: m.cluster.ListenAddrs(), Options: m.kafka})
		defer func() { basetest.Must(m.t, sender.Close(m.t.Context())) }()
		cfg.Sender, to = sender, "refunds"
	}
	m.doEach("outbox", cfg, func(ctx context.Context, op *dedupe.Operation) (int, error) {
		return 1, outbox.Send(ctx, op, dedupe.OutboxMessage{To: to, Body: []byte("1")})
	})
}

func (m timing) doEach(prefix string, cfg dedupe.Config, f func(context.Context, *dedupe.Operation) (int, error)) {
	client := orPanic(dedupe.NewClient(m.store, cfg))
	m.forEachKey(prefix, func(id string) {
		orPanic(dedupe.Do(m.t.Context(), client, keyOf(id), []byte("1"), dedupe.AtLeastOnce(), f))
	})
}

func succeed(context.Context, *dedupe.Operation) (int, error) { return 1, nil }

func (m timing) calls() {
	m.report("Do", 300, m.timed(func() { m.doEach("do", dedupe.Config{}, succeed) }))
	m.report("Do, duplicates", 300, m.timed(func() { m.doEach("do", dedupe.Config{}, succeed) }))

	route := idemhttp.JSON(orPanic(idemhttp.New(m.store, idemhttp.Config{SingleTenant: true})), "pay",
		dedupe.AtMostOnce(), http.StatusOK,
		func(context.Context, *dedupe.Operation, int) (int, error) { return 1, nil })
	m.report("HTTP", 300, m.timed(func() {
		m.forEachKey("http", func(id string) {
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(m.t.Context(), http.MethodPost, "/", strings.NewReader("1"))
			r.Header.Set("Idempotency-Key", id)
			route.ServeHTTP(w, r)
			basetest.WantEqual(m.t, "status", w.Code, http.StatusOK)
		})
	}))

	m.enqueue("lambda")
	function := onlambda.SQS(m.workerConfig(consumer.Call(func(context.Context, string, int) (string, error) {
		return "re_1", nil
	})))
	var took time.Duration
	for range (m.n + 9) / 10 {
		event := m.nextLambdaEvent()
		ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
		took += m.timed(func() { basetest.Must(m.t, function(ctx, event)) })
		cancel()
	}
	m.report("Lambda", 90, took)
}

// nextLambdaEvent receives up to ten messages, as an event source mapping would.
func (m timing) nextLambdaEvent() []byte {
	var records []map[string]any
	for _, r := range orPanic(awssqs.NewFromConfig(m.aws()).ReceiveMessage(m.t.Context(), &awssqs.ReceiveMessageInput{
		QueueUrl: &m.queue, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})).Messages {
		records = append(records, map[string]any{
			"messageId": r.MessageId, "receiptHandle": r.ReceiptHandle, "body": r.Body, "attributes": r.Attributes,
			"messageAttributes": r.MessageAttributes,
			"eventSource":       "aws:sqs", "eventSourceARN": "arn:aws:sqs:us-east-1:000000000000:refunds",
		})
	}
	return orPanic(json.Marshal(map[string]any{"Records": records}))
}

func (m timing) deadLetters() {
	flags := " --limit 100000 " + m.flags
	m.doEach("order", dedupe.Config{}, succeed)
	m.addDeadLetters("order", m.n)
	m.command("dead-letters", 90, "dead-letters"+flags)
	m.command("discard", 55, "discard --only attempts_exhausted --yes"+flags)
	m.addDeadLetters("order", m.n)
	m.command("redrive", 55, "redrive --yes"+flags)

	to := "--queue refunds"
	if m.n = 1; m.cluster != nil {
		to = "--topic refunds --brokers " + m.cluster.ListenAddrs()[0]
	}
	m.command("send", 0, "send "+to+" order-0 1")
}

func (m timing) commands() {
	const scope, apply = " -o refund -t acme ", " --reason timing --yes "
	from := time.Now().Add(-day).UTC().Format(time.RFC3339)
	statement := []string{"reference,id,status"}
	for _, id := range m.keys("paid") {
		statement = append(statement, store.Record{Key: keyOf(id)}.DownstreamKey("charge", 0)+",re_"+id+",paid")
	}
	m.forEachKey("paid", func(id string) { m.seed(id, true, errReset) })
	time.Sleep(time.Hour)
	m.command("list", 350, "list --limit 100000"+scope)
	m.command("terminate --exhausted, preview", 350, "terminate --exhausted --reason timing --limit 100000"+scope)
	compare := fmt.Sprintf("compare -o refund --step charge --paid status=paid --from %s --to %s %s",
		from, listTime(), m.linesFile("statement.csv", statement...))
	m.command("compare --apply", 40, compare+apply+"--final status=paid --without-amount --id-verified")
	m.command("compare", 400, compare)

	m.forEachKey("failed", func(id string) { m.seed(id, true, errDeclined) })
	m.command("allow-retry --keys", 40, "allow-retry --yes"+scope+m.listFlags("failed", m.keys("failed")...))
	m.command("terminate --keys", 40, "terminate --yes"+scope+m.listFlags("retryable", m.keys("failed")...))
	m.forEachKey("lost", func(id string) { m.seed(id, true, errReset) })
	time.Sleep(time.Hour)
	m.command("resolve --keys", 40, "resolve --skip-steps --yes"+scope+m.listFlags("unknown", m.keys("lost")...))
	m.command("erase --keys", 40, "erase"+scope+apply+"--keys "+m.linesFile("keys.txt", m.keys("lost")...))
	m.command("import", 130, "import"+scope+apply+m.linesFile("keys.txt", m.keys("old")...))
	m.command("export, 4 records a key", 100, "export --result "+filepath.Join(m.t.TempDir(), "all.jsonl"))
	m.command("decisions, of the above", 100, "decisions")
}

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
