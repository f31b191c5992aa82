package compat_test

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func (d *delivery) viaSQS(t *testing.T) {
	client := awssqs.New(awssqs.Options{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: new("http://aws.invalid"),
	})
	urls, attributes := map[string]string{}, map[string]types.MessageAttributeValue{}
	for _, name := range []string{"work", "dead"} {
		out, err := client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: &name})
		need(t, err)
		urls[name] = *out.QueueUrl
	}
	for name, value := range d.Headers {
		attributes[name] = types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
	}
	_, err := client.SendMessage(t.Context(),
		&awssqs.SendMessageInput{QueueUrl: new(urls[d.To]), MessageBody: &d.Body, MessageAttributes: attributes})
	need(t, err)
	dead, err := sqs.New(client, urls["dead"], sqs.Config{})
	need(t, err)
	envelope := map[string]sqs.Envelope{"SNS": sqs.SNS, "EventBridge": sqs.EventBridge, "S3": sqs.S3}[d.Settings]
	work, err := sqs.New(client, urls["work"], sqs.Config{DeadLetterURL: urls["dead"], Envelope: envelope})
	need(t, err)
	d.redrive(t, dead, dead.Redrive, urls["work"])
	d.consume(t, work)
}

func (d *delivery) viaKafka(t *testing.T) {
	var network kfake.VirtualNetwork
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "work", "dead", "retry"))
	need(t, err)
	defer broker.Close()
	brokers, options := broker.ListenAddrs(), []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(brokers...))...)
	need(t, err)
	defer client.Close()
	r := &kgo.Record{Topic: d.To, Key: []byte("account-17"), Value: []byte(d.Body)}
	for _, name := range slices.Sorted(maps.Keys(d.Headers)) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(d.Headers[name])})
	}
	need(t, client.ProduceSync(t.Context(), r).FirstErr())
	cfg := kafka.Config{Brokers: brokers, Options: options, Group: "tool", DeadLetter: "retry", Order: kafka.OrderNone}
	cfg.Logger = d.ledger().Logger
	dead := kafka.Topic("dead", cfg)
	send := func(ctx context.Context, m *queue.Message, to string) error { return dead.Redrive(ctx, m, to) }
	d.redrive(t, dead, send, "work")
	cfg.Group, cfg.DeadLetter, cfg.Retry = "workers", "dead", "retry"
	d.consume(t, kafka.Topic("work", cfg))
}

// redrive reads a dead letter as the tools do, and sends it back.
func (d *delivery) redrive(
	t *testing.T, dead queue.Source, send func(context.Context, *queue.Message, string) error, to string,
) {
	defer func() { need(t, dead.Close(t.Context())) }()
	if d.To != "dead" {
		return
	}
	letters, err := dead.Receive(t.Context(), 1)
	need(t, err)
	for _, m := range letters {
		id := letterid.Parse(m.Identity)
		d.notef("dead for %s, sealed %t, identity %s", m.DeadFor, id.Proves(store.Record{Owner: d.Owner}), id)
		if m.Fault != nil {
			d.notef("must not run")
		}
		for _, earlier := range id.MessageIDs { // A redriven message takes its first id back only if that has a record.
			l, key := d.open(t)
			key.ID = earlier
			_, _ = dedupe.Do(t.Context(), l, key, m.Body, dedupe.SameKey(24*time.Hour),
				func(context.Context, *dedupe.Operation) (any, error) { return nil, dedupe.NotCommitted(io.EOF) })
		}
		t.Log("redrive:", send(t.Context(), m, to)) // A stub may be refused here or by the worker.
	}
}

func (d *delivery) consume(t *testing.T, source queue.Source) {
	compare := func(f func([]byte) any) consumer.Advanced {
		return consumer.Advanced{
			Compare: func(_ context.Context, m *queue.Message) (any, error) { return f(m.Body), nil },
		}
	}
	cfg := map[string]consumer.Config{
		"SNS":           {Tenant: consumer.TenantAttribute("Tenant")},
		"EventBridge":   {Key: consumer.KeyField("/id")},
		"S3":            {Key: consumer.KeyFunc(sqs.S3Key)},
		"fields":        {Key: consumer.KeyField("/region", "/id"), Tenant: consumer.TenantField("/shop")},
		"message id":    {Key: consumer.MessageIDAsKey()},
		"Compare bytes": {Advanced: compare(func(body []byte) any { return body })},
		"Compare value": {Advanced: compare(func(body []byte) any { return []any{"v", json.RawMessage(body)} })},
	}[d.Settings]
	cfg.Operation, cfg.Source, cfg.Store, cfg.Ledger = "payout", source, d.records, d.ledger()
	cfg.Recovery, cfg.Logger = dedupe.SameKey(24*time.Hour), cfg.Ledger.Logger
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
		if m := consumer.FromContext(ctx); d.To != "work" {
			folded, _, _ := m.Attribute("A0")
			d.notef("first sent %s, attribute A0 %q", m.SentAt.UTC().Format(time.RFC3339), folded)
		}
		return d.pay(ctx, op)
	})
	if strings.HasSuffix(d.Settings, "bytes") {
		cfg.Handler = consumer.Decode(func(*queue.Message) (int, error) { return 0, nil },
			func(ctx context.Context, op *dedupe.Operation, _ int) (string, error) { return d.pay(ctx, op) })
	}
	ctx, stop := context.WithCancel(t.Context())
	defer time.AfterFunc(20*time.Second, stop).Stop()
	need(t, consumer.Run(ctx, cfg))
}
