package producer_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

type Invoice struct {
	To     string `json:"to"`
	Number int    `json:"number"`
}

func invoices(n int) []producer.Job[Invoice] {
	jobs := make([]producer.Job[Invoice], n)
	for i := range jobs {
		jobs[i] = producer.Job[Invoice]{Key: fmt.Sprint("invoice-", i), Body: Invoice{"ann@example.com", i}}
	}
	return jobs
}

// A broker is a queue or a topic, with both of its ends.
type broker struct {
	sender    store.Sender
	to        string
	source    func() queue.Source // called only for a worker, which closes the source
	isOrdered bool
	records   store.Store // if nil, each worker gets an empty store
}

func newSQSClient(server *awstest.Server) *awssqs.Client {
	return awssqs.NewFromConfig(aws.Config{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: new("http://aws.invalid"),
	})
}

func newQueue(tb testing.TB, client *awssqs.Client, name string) broker {
	tb.Helper()
	in, isFIFO := &awssqs.CreateQueueInput{QueueName: &name}, strings.HasSuffix(name, ".fifo")
	if isFIFO {
		in.Attributes = map[string]string{"FifoQueue": "true"}
	}
	out, err := client.CreateQueue(tb.Context(), in)
	if err != nil {
		tb.Fatal(err)
	}
	source := func() queue.Source {
		s, err := sqs.New(client, *out.QueueUrl, sqs.Config{})
		if err != nil {
			tb.Fatal(err)
		}
		return s
	}
	sender := sqs.NewSender(sqs.SenderConfig{Client: client})
	return broker{sender: sender, to: *out.QueueUrl, source: source, isOrdered: isFIFO}
}

// openTopic needs the topics name and name.dead.
func openTopic(tb testing.TB, brokers []string, name string, options ...kgo.Opt) broker {
	tb.Helper()
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: brokers, Options: options})
	tb.Cleanup(func() { _ = sender.Close(context.WithoutCancel(tb.Context())) })
	cfg := kafka.Config{Brokers: brokers, Group: name, DeadLetter: name + ".dead", Options: options}
	source := func() queue.Source { return kafka.Topic(name, cfg) }
	return broker{sender: sender, to: name, source: source, isOrdered: true}
}

func newFakeTopic(t *testing.T) (*kfake.Cluster, broker) {
	t.Helper()
	var network kfake.VirtualNetwork
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(4, "jobs", "jobs.dead"))
	basetest.Must(t, err)
	t.Cleanup(cluster.Close)
	options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	return cluster, openTopic(t, cluster.ListenAddrs(), "jobs", options...)
}

// onEachBroker runs test on a standard queue, a FIFO queue and a topic, with a fake clock.
func onEachBroker(t *testing.T, test func(*testing.T, broker)) {
	t.Helper()
	for _, name := range []string{"jobs", "jobs.fifo", "kafka"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				if name != "kafka" {
					test(t, newQueue(t, newSQSClient(awstest.New()), name))
					return
				}
				_, b := newFakeTopic(t)
				test(t, b)
			})
		})
	}
}

// work runs a worker until it has acked n messages. It returns the numbers of the invoices that ran, by tenant.
func (b broker) work(t *testing.T, n int, tenant consumer.TenantSource) map[string][]int {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()
	var mu sync.Mutex
	ran, records := map[string][]int{}, cmp.Or[store.Store](b.records, memstore.New())
	basetest.Must(t, consumer.Run(ctx, consumer.Config{
		Operation: "send-invoice", Source: b.source(), Store: records, Recovery: dedupe.AtLeastOnce(),
		Tenant: tenant, Logger: slog.New(slog.DiscardHandler),
		Handler: consumer.Job(func(ctx context.Context, invoice Invoice) error {
			mu.Lock()
			defer mu.Unlock()
			name := consumer.KeyFromContext(ctx).Tenant
			ran[name] = append(ran[name], invoice.Number)
			return nil
		}),
		Observe: func(_ context.Context, e consumer.Event) {
			mu.Lock()
			defer mu.Unlock()
			if e.Disposition == queue.Acked {
				n--
			}
			if n == 0 {
				stop()
			}
		},
	}))
	basetest.WantEqual(t, "messages that were not acked", n, 0)
	return ran
}
