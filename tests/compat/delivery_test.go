package compat_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A delivery is a test case for one message or request. Want lists the IDs and other values that version 0.1 derived
// from it.
type delivery struct {
	Name, Via, Settings string
	To, Body            string // To is a queue, a topic or a URL.
	Headers             map[string]string
	Step                string   // the name of the handler's step; the default is "pay"
	Owner               string   // lease owner of the record that the dead letter refers to
	Responses           []string // failures that the provider returns before it succeeds
	Want                []string

	got     []string
	records *memstore.Store
}

// If one of these ids changes, a duplicate that arrives after an upgrade runs again, or is rejected as key reuse.
func TestDerivedIDsMatchVersion01(t *testing.T) {
	t.Parallel()
	wantPinnedIDs(t, slices.Concat(read[[]delivery](t, "deliveries.json"), read[[]delivery](t, "dead-letters.json")))
}

func wantPinnedIDs(t *testing.T, deliveries []delivery) {
	t.Helper()
	for _, d := range deliveries {
		t.Run(d.Name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, d.deliver)
			if !slices.Equal(d.got, d.Want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(d.got, "\n"), strings.Join(d.Want, "\n"))
			}
		})
	}
}

func (d *delivery) deliver(t *testing.T) {
	d.records = memstore.New()
	time.Sleep(time.Hour) // Advance the clock to expose a dead letter that loses its original send time.
	map[string]func(*testing.T){
		"sqs": d.viaSQS, "kafka": d.viaKafka, "http": d.viaHTTP, "do": d.viaDo, "producer": d.viaProducer,
		"record": d.viaRecord,
	}[d.Via](t)
}

func (d *delivery) notef(format string, args ...any) {
	d.got = append(d.got, fmt.Sprintf(format, args...))
}

func (d *delivery) client() dedupe.Config {
	send := func(ctx context.Context, sent store.OutboxBatch) error {
		rec, err := d.records.Load(ctx, sent.Key)
		d.notef("record %s, hash %s, fingerprint %s", rec.Key.StoreID(), rec.Key.Hash(), rec.Fingerprint)
		for _, o := range sent.Messages {
			d.notef("outbox message %s", o.ID)
		}
		return err
	}
	return dedupe.Config{Sender: outbox.SendFunc(send), Logger: slog.New(slog.DiscardHandler)}
}

func (d *delivery) pay(ctx context.Context, op *dedupe.Operation) (string, error) {
	id, err := dedupe.Step(ctx, op, cmp.Or(d.Step, "pay"), func(_ context.Context, key string) (string, error) {
		if d.notef("provider key %s", key); len(d.Responses) == 0 {
			return "ok", nil
		}
		response := d.Responses[0]
		d.Responses = d.Responses[1:]
		if response == "RetryWithNewKey" {
			return "", dedupe.RetryWithNewKey(http.ErrAbortHandler)
		}
		return "", context.DeadlineExceeded
	})
	if err != nil {
		return "", err
	}
	return id, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: []byte(id)})
}

func (d *delivery) viaHTTP(t *testing.T) {
	signed := func(*http.Request, []byte) error { return nil }
	justNow := func(*http.Request, []byte) (time.Time, error) { return time.Now(), nil }
	e, err := idemhttp.New(d.records, idemhttp.Config{
		Dedupe: d.client(), Tenant: func(r *http.Request) string { return r.Header.Get("Tenant") },
		Webhook: map[string]*idemhttp.WebhookConfig{
			"webhook": {Verify: signed, Key: idemhttp.KeyField("/id"), CreatedAt: justNow},
			"webhook with Compare": {
				Verify: signed, CreatedAt: justNow,
				FingerprintInput: func(_ *http.Request, body []byte) (any, error) { return body, nil },
				Key: idemhttp.KeyFunc(func(r *http.Request, _ []byte) (string, error) {
					return r.Header.Get("Id"), nil
				}),
			},
		}[d.Settings],
	})
	noError(t, err)
	h := e.Once("payout", dedupe.SameKey(time.Hour), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := d.pay(r.Context(), idemhttp.Operation(r))
		fmt.Fprint(w, err)
	}))
	if d.Settings == "JSON" {
		h = idemhttp.JSON(e, "payout", dedupe.SameKey(time.Hour), http.StatusOK,
			func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) { return d.pay(ctx, op) })
	}
	r := httptest.NewRequest(http.MethodPost, d.To, strings.NewReader(d.Body))
	for name, value := range d.Headers {
		r.Header.Set(name, value)
	}
	h.ServeHTTP(httptest.NewRecorder(), r)
}

func (d *delivery) open(t *testing.T) (*dedupe.Client, dedupe.Key) {
	client, err := dedupe.NewClient(d.records, d.client())
	noError(t, err)
	return client, dedupe.Key{Tenant: d.Headers["Tenant"], Operation: "payout", ID: d.Headers["Idempotency-Key"]}
}

func (d *delivery) viaDo(t *testing.T) {
	client, key := d.open(t)
	void := reconcile.Void(time.Minute, reconcile.Step("pay",
		func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }))
	for range 2*len(d.Responses) + 1 {
		_, _ = dedupe.Do(t.Context(), client, key, []byte(d.Body), void, d.pay) // Any failure shows up in d.got.
		time.Sleep(time.Hour)
	}
}

func (d *delivery) viaProducer(t *testing.T) {
	client, key := d.open(t)
	messages := []dedupe.OutboxMessage{
		{To: d.To, Operation: "pay", Key: key.ID, Body: []byte(d.Body)}, {To: d.To, Key: "k", Group: "g"},
	}
	err := outbox.Stage(t.Context(), client, key, messages,
		func(e store.Precondition, next store.Record) (store.Record, error) {
			return d.records.CompareAndSwap(t.Context(), key, e, next)
		})
	noError(t, cmp.Or(err, outbox.Flush(t.Context(), client, key)))
}

func (d *delivery) viaRecord(t *testing.T) {
	var rec store.Record
	noError(t, json.Unmarshal([]byte(d.Body), &rec))
	d.got = rec.DownstreamKeys("pay")
}

func (d *delivery) viaSQS(t *testing.T) {
	client := awssqs.New(awssqs.Options{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: new("http://aws.invalid"),
	})
	urls, attributes := map[string]string{}, map[string]types.MessageAttributeValue{}
	for _, name := range []string{"work", "dead"} {
		out, err := client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: &name})
		noError(t, err)
		urls[name] = *out.QueueUrl
	}
	for name, value := range d.Headers {
		attributes[name] = types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
	}
	_, err := client.SendMessage(t.Context(),
		&awssqs.SendMessageInput{QueueUrl: new(urls[d.To]), MessageBody: &d.Body, MessageAttributes: attributes})
	noError(t, err)
	dead, err := sqs.New(client, urls["dead"], sqs.Config{})
	noError(t, err)
	envelope := map[string]sqs.Envelope{"SNS": sqs.SNS, "EventBridge": sqs.EventBridge, "S3": sqs.S3}[d.Settings]
	work, err := sqs.New(client, urls["work"], sqs.Config{DeadLetterURL: urls["dead"], Envelope: envelope})
	noError(t, err)
	d.redrive(t, dead, dead.Redrive, urls["work"])
	d.consume(t, work)
}

func (d *delivery) viaKafka(t *testing.T) {
	var network kfake.VirtualNetwork
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "work", "dead", "retry"))
	noError(t, err)
	defer broker.Close()
	brokers, options := broker.ListenAddrs(), []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(brokers...))...)
	noError(t, err)
	defer client.Close()
	r := &kgo.Record{Topic: d.To, Key: []byte("account-17"), Value: []byte(d.Body)}
	for _, name := range slices.Sorted(maps.Keys(d.Headers)) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(d.Headers[name])})
	}
	noError(t, client.ProduceSync(t.Context(), r).FirstErr())
	cfg := kafka.Config{Brokers: brokers, Options: options, Group: "tool", DeadLetter: "retry", Order: kafka.OrderNone}
	cfg.Logger = d.client().Logger
	dead := kafka.Topic("dead", cfg)
	send := func(ctx context.Context, m *queue.Message, to string) error { return dead.Redrive(ctx, m, to) }
	d.redrive(t, dead, send, "work")
	cfg.Group, cfg.DeadLetter, cfg.Retry = "workers", "dead", "retry"
	d.consume(t, kafka.Topic("work", cfg))
}

// redrive reads a dead letter the way the operator tools do and sends it back to the work queue.
func (d *delivery) redrive(
	t *testing.T, dead queue.Source, send func(context.Context, *queue.Message, string) error, to string,
) {
	defer func() { noError(t, dead.Close(t.Context())) }()
	if d.To != "dead" {
		return
	}
	deadLetters, err := dead.Receive(t.Context(), 1)
	noError(t, err)
	for _, m := range deadLetters {
		id := dlqmeta.ParseIdentity(m.Identity)
		sealed := id.MatchesLastRun(store.Record{Lease: store.Lease{Owner: d.Owner}})
		d.notef("dead for %s, sealed %t, identity %s", m.DeadLetterReason, sealed, id)
		if m.DecodeErr != nil {
			d.notef("must not run")
		}
		for _, earlier := range id.MessageIDs { // A redrive restores the original ID only if that ID has a record.
			client, key := d.open(t)
			key.ID = earlier
			_, _ = dedupe.Do(t.Context(), client, key, m.Body, dedupe.SameKey(24*time.Hour),
				func(context.Context, *dedupe.Operation) (any, error) { return nil, dedupe.NotCommitted(io.EOF) })
		}
		t.Log("redrive:", send(t.Context(), m, to)) // A stub may be rejected here or by the worker.
	}
}

func (d *delivery) consume(t *testing.T, source queue.Source) {
	compare := func(f func([]byte) any) consumer.Config {
		return consumer.Config{
			FingerprintInput: func(_ context.Context, m *queue.Message) (any, error) { return f(m.Body), nil },
		}
	}
	cfg := map[string]consumer.Config{
		"SNS":           {Tenant: consumer.TenantAttribute("Tenant")},
		"tenant":        {Tenant: consumer.TenantAttribute("Tenant")},
		"EventBridge":   {Key: consumer.KeyField("/id")},
		"S3":            {Key: consumer.KeyFunc(sqs.S3Key)},
		"fields":        {Key: consumer.KeyField("/region", "/id"), Tenant: consumer.TenantField("/shop")},
		"message id":    {Key: consumer.MessageIDAsKey()},
		"Compare bytes": compare(func(body []byte) any { return body }),
		"Compare value": compare(func(body []byte) any { return []any{"v", json.RawMessage(body)} }),
	}[d.Settings]
	cfg.Operation, cfg.Source, cfg.Store, cfg.Dedupe = "payout", source, d.records, d.client()
	cfg.Recovery, cfg.Logger = dedupe.SameKey(24*time.Hour), cfg.Dedupe.Logger
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
		if m := consumer.MessageFromContext(ctx); d.To != "work" {
			folded, _, _ := m.Attribute("A0")
			d.notef("first sent %s, attribute A0 %q", m.SentAt.UTC().Format(time.RFC3339), folded)
		}
		return d.pay(ctx, op)
	})
	if strings.HasSuffix(d.Settings, "bytes") {
		cfg.Handler = consumer.Decode(func(context.Context, *queue.Message) (int, error) { return 0, nil },
			func(ctx context.Context, op *dedupe.Operation, _ int) (string, error) { return d.pay(ctx, op) })
	}
	if d.Settings == "Call" {
		cfg.Handler = consumer.Call(func(_ context.Context, key string, _ any) (string, error) {
			d.notef("provider key %s", key)
			return "ok", nil
		})
	}
	ctx, stop := context.WithCancel(t.Context())
	defer time.AfterFunc(20*time.Second, stop).Stop()
	noError(t, consumer.Run(ctx, cfg))
}
