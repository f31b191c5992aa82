//go:build proof

package flow_test

import (
	"context"
	"log/slog"
	"net/http"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memory"
)

const (
	// call is the time of every call to SQS and DynamoDB.
	call      = 10 * time.Millisecond
	operation = "job"
)

// A setup describes the broker and the store. The defaults are those of the Terraform module.
type setup struct {
	fifo                    bool
	visibility, maxReceives int // Default 60 seconds and 100.
	kafka, retryTopic       bool
	partitions              int // Default 1.

	// cheap saves CPU in cases of many hours. The records are in memory, and visibility defaults to two hours.
	cheap bool
	// secondTier marks a case that needs many seconds of CPU. The flag -short skips it.
	secondTier bool
	// tenants gives each kind of job a tenant of its own.
	tenants bool
}

// A world is a queue or a topic, its dead letters, a store and a provider.
type world struct {
	setup

	t       *testing.T
	title   string          // the start of each of its rows in the table
	ctx     context.Context //nolint:containedctx // It ends with the world.
	began   time.Time
	running sync.WaitGroup
	server  *awstest.Server
	undelay func()          // removes the calls' delay, which would shadow a later fault
	records store.Store     // nil if the records are in DynamoDB
	refuse  func(job) error // the provider's answer to a job that it does not run; may be nil

	queues          *awssqs.Client
	name, dead, url string
	topic           *topic // nil on SQS
	added           int    // the jobs that add has sent

	mu           sync.Mutex
	starts       []time.Time
	runs         []run                      // the successful ones, in the order of their ends
	paid         map[string][]time.Duration // when those of each kind ended
	interrupted  time.Time                  // when a handler's context first ended
	calls, holds int                        // to the provider, refused or not; first steps of two
	lostAttempts int                        // that the successful jobs have used up
}

// inWorld runs f in fake time.
func inWorld(t *testing.T, s setup, f func(*world)) {
	t.Helper()
	t.Run("", func(t *testing.T) { runWorld(t, s, f) })
}

// inCase runs f beside the test's other cases, in a cheap world. The title starts each of its rows.
func inCase(t *testing.T, title string, s setup, f func(*world)) {
	t.Helper()
	s.cheap = true
	t.Run(title, func(t *testing.T) {
		t.Parallel()
		runWorld(t, s, func(w *world) {
			w.title = title + ": "
			f(w)
		})
	})
}

func runWorld(t *testing.T, s setup, f func(*world)) {
	t.Helper()
	if s.secondTier && testing.Short() {
		t.Skip("this case belongs to the second tier")
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		w := &world{
			setup: s, t: t, ctx: ctx, began: time.Now(), server: awstest.New(), paid: map[string][]time.Duration{},
		}
		defer time.Sleep(2 * time.Minute) // for the last timers
		w.createStore()
		if s.kafka {
			w.topic = newTopic(s)
			defer w.topic.close()
		} else {
			w.createQueue()
		}
		delay := awstest.Delay("", call/2, call/2)
		delay.Match = func(c awstest.Call) bool { return c.Operation != "SendMessageBatch" }
		w.undelay = w.server.Inject(delay)
		defer w.running.Wait()
		defer stop()
		f(w)
	})
}

func (w *world) createStore() {
	if w.cheap {
		w.records = memory.New()
		return
	}
	must(dynamo.Setup(w.ctx, dynamodb.NewFromConfig(awsConfig(w.server.Client())), "records"))
}

// now returns the age of the world.
func (w *world) now() time.Duration { return time.Since(w.began) }

// A process is a running consumer.
type process struct {
	*consumer.Consumer

	stop          context.CancelFunc
	ended         chan struct{}
	broker, store link
}

// start runs n processes and returns the last.
func (w *world) start(n int, cfg consumer.Config) (p process) {
	for range n {
		ctx, stop := context.WithCancel(w.ctx)
		broker, records := w.newLink(), w.newLink()
		c := must(consumer.New(w.complete(cfg, broker, records)))
		ended := make(chan struct{})
		w.running.Go(func() {
			defer close(ended)
			_ = c.Run(ctx) // A killed process ends with an error.
		})
		p = process{c, stop, ended, broker, records}
	}
	return p
}

// complete fills in the settings that a case has left out. By default a job is one call under SameKey.
func (w *world) complete(cfg consumer.Config, broker, records link) consumer.Config {
	cfg.Logger = slog.New(slog.DiscardHandler)
	if cfg.Routes == nil {
		cfg = w.withOneOperation(cfg)
	}
	if w.tenants {
		cfg.Tenant = consumer.TenantField("/Kind")
	}
	if w.kafka {
		cfg.Source = w.topic.source()
	} else {
		cfg.Source = must(sqs.New(awssqs.NewFromConfig(awsConfig(broker)), w.url, sqs.Config{}))
	}
	cfg.Store = w.records
	if w.records == nil {
		cfg.Store = must(dynamo.New(dynamodb.NewFromConfig(awsConfig(records)), "records", dynamo.Config{}))
	}
	return cfg
}

func (w *world) withOneOperation(cfg consumer.Config) consumer.Config {
	cfg.Operation = operation
	if reflect.ValueOf(cfg.Handler).IsZero() {
		cfg.Handler = consumer.Call(w.callProvider)
	}
	if reflect.ValueOf(cfg.Recovery).IsZero() {
		cfg.Recovery = dedupe.SameKey(72 * time.Hour)
	}
	return cfg
}

// shutDown is SIGTERM. It returns when the process has ended.
func (p process) shutDown() {
	p.stop()
	<-p.ended
}

// kill is SIGKILL as others see it.
func (p process) kill() {
	p.broker.cut()
	p.store.cut()
	p.stop()
}

// A link is a process's network to one service. It can be cut.
type link struct {
	client *http.Client
	up     context.Context //nolint:containedctx // It ends with the cut.
	cut    context.CancelFunc
}

func (w *world) newLink() link {
	l := link{client: w.server.Client()}
	l.up, l.cut = context.WithCancel(context.Background())
	return l
}

func (l link) Do(r *http.Request) (*http.Response, error) {
	if l.up.Err() != nil {
		return nil, workertest.ErrBroken
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel() // The server's answer is in memory.
	defer context.AfterFunc(l.up, cancel)()
	return l.client.Do(r.WithContext(ctx))
}

func awsConfig(client aws.HTTPClient) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: aws.AnonymousCredentials{}, // Signing would only cost time.
		HTTPClient: client, BaseEndpoint: aws.String("http://aws.invalid"),
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
