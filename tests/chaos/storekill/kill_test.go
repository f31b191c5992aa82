//go:build integration

package storekill_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	messages   = 400
	visibility = 4 * time.Second
	outage     = 3 * visibility // what is not kept hidden would come back in it, and go to the dead letters
)

// The store's process is killed twice, while claims, renewals and completions are on their way. The worker says so and
// is not to be restarted for it; nothing runs twice, is lost, or becomes a dead letter, and the rest is done when the
// store is back.
func TestStoreIsKilled(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	server := newServer(t)
	server.start(ctx, t)
	tables := dynamodb.NewFromConfig(config(server.url))
	if _, err := dynamo.Setup(ctx, tables, "records"); err != nil {
		t.Fatal(err)
	}
	records, err := dynamo.New(tables, "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	q := newQueue(ctx, t)
	ran := &runs{of: map[string]int{}}
	pausing := &pausingStore{Store: unchecked{records}, paused: make(chan struct{}), resume: make(chan struct{})}
	var acked atomic.Int64
	count := func(_ context.Context, e consumer.Event) {
		if e.Disposition == queue.Acked {
			acked.Add(1)
		}
		if e.Disposition == queue.DeadLettered {
			t.Errorf("got a dead letter for %s, want none", e.Reason)
		}
	}
	cfg := consumer.Config{
		Operation: "pay", Source: q.source, Store: pausing, Handler: consumer.Raw(ran.handle),
		Observe: count, Recovery: dedupe.AtLeastOnce(), Workers: 8,
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		// A claim that was written, and whose response was lost with the server, holds its key for so long.
		Dedupe: dedupe.Config{
			Lease: 15 * time.Second, MaxClockSkew: 2 * time.Second,
		},
	}
	w, err := consumer.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	run, stop := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	defer func() { // a worker that outlived a test that failed would log to it, which panics
		stop()
		if err := <-ended; err != nil {
			t.Log(err)
		}
	}()
	go func() {
		defer close(ended)
		err := w.Run(run)
		if run.Err() == nil {
			t.Errorf("the worker ended by itself: %v", err)
			cancel()
		}
		ended <- err
	}()
	defer close(pausing.resume)
	for range killAtClaims {
		await(ctx, t, pausing.paused)
		server.process.Kill()
		pausing.resume <- struct{}{}
		until(ctx, t, func() bool { return w.Health().StoreErr != nil })
		if h := w.Health(); h.Ready() || !h.Live() {
			t.Errorf("health %+v, want it not ready, and not to be restarted", h)
		}
		<-time.After(outage)
		if h := w.Health(); h.Ready() || !h.Live() || h.StoreErr == nil {
			t.Errorf("health %+v at the end of the outage, want it not ready, and not to be restarted", h)
		}
		server.start(ctx, t)
		until(ctx, t, func() bool { return w.Health().Ready() })
	}
	until(ctx, t, func() bool { return acked.Load() >= messages })
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if n := q.left(ctx, t, q.url) + q.left(ctx, t, q.dead); n != 0 {
		t.Errorf("%d messages are left, or are dead letters", n)
	}
	for i := range messages {
		id := fmt.Sprint("k", i)
		rec, err := records.Load(ctx, dedupe.Key{Operation: "pay", ID: id})
		if err != nil || rec.State != store.StateCompleted || ran.of[id] != 1 {
			t.Errorf("%s ran %d times, its record is %v, %v; want one run, completed", id, ran.of[id], rec.State, err)
		}
	}
}

// unchecked: this server says that its TTL is off, and cannot switch it on.
type unchecked struct{ *dynamo.Store }

func (u unchecked) Describe() store.Capabilities {
	caps := u.Store.Describe()
	caps.Check = u.Check
	return caps
}

// Check finds nothing wrong.
func (unchecked) Check(context.Context) error { return nil }

// killAtClaims says before which claims the server is killed.
var killAtClaims = []int64{100, 200}

// A pausingStore holds each of these claims back until the server is dead. A worker learns of an outage from a failed
// claim. If by chance all its slots were writing outcomes, Health would report Unwritten, and never StoreErr.
type pausingStore struct {
	store.Store

	keys           sync.Map // The first write of a key is its claim.
	claims         atomic.Int64
	paused, resume chan struct{}
}

func (p *pausingStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	_, seen := p.keys.LoadOrStore(key, true)
	if !seen && next.State == store.StateInProgress && slices.Contains(killAtClaims, p.claims.Add(1)) {
		select {
		case p.paused <- struct{}{}:
			<-p.resume
		case <-p.resume: // The test has failed.
		}
	}
	return p.Store.CompareAndSwap(ctx, key, expect, next)
}

// runs counts how often the handler ran for each key.
type runs struct {
	mu sync.Mutex
	of map[string]int
}

func (r *runs) handle(_ context.Context, op *dedupe.Operation, _ *queue.Message) (dedupe.Result, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.of[op.Key().ID]++
	return dedupe.Result{}, nil
}

func await(ctx context.Context, t *testing.T, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-ctx.Done():
		t.Fatal(context.Cause(ctx))
	}
}

func until(ctx context.Context, t *testing.T, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatal(context.Cause(ctx))
		}
	}
}

// variable names dynalite's program, cli.js, which node runs. It keeps its tables on the disk, and so over its death.
const variable = "CLAIMONCE_DYNALITE"

type server struct {
	script, dir, port, url string
	process                *subprocess.Process
}

func newServer(t *testing.T) *server {
	t.Helper()
	s := &server{script: os.Getenv(variable), dir: t.TempDir()}
	switch {
	case s.script != "":
	case os.Getenv("CI") == "true":
		t.Fatalf("%s is not set, and CI may not skip", variable)
	default:
		t.Skipf("%s is not set", variable)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0") // a port that is free, and the same each time
	if err != nil {
		t.Fatal(err)
	}
	_, s.port, _ = net.SplitHostPort(l.Addr().String())
	s.url = "http://" + l.Addr().String()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return s
}

// start returns when it responds.
func (s *server) start(ctx context.Context, t *testing.T) {
	t.Helper()
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "node", s.script,
		"--host", "127.0.0.1", "--port", s.port, "--path", s.dir, "--createTableMs", "0", "--updateTableMs", "0")
	s.process = subprocess.StartInTest(t, cmd)
	until(ctx, t, func() bool {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return false
		}
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}

func config(endpoint string) aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &endpoint,
	}
}

// sqsQueue moves a message to its dead letters that is received a fourth time: an outage that burned receives would
// show there.
type sqsQueue struct {
	client    *awssqs.Client
	source    *sqs.Source
	url, dead string
}

func newQueue(ctx context.Context, t *testing.T) *sqsQueue {
	t.Helper()
	l, err := awstest.New().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	q := &sqsQueue{client: awssqs.NewFromConfig(config(l.URL()))}
	q.dead = q.create(ctx, t, "dead", nil)
	q.url = q.create(ctx, t, "work", map[string]string{
		"VisibilityTimeout": strconv.Itoa(int(visibility.Seconds())),
		"RedrivePolicy":     `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:dead","maxReceiveCount":"3"}`,
	})
	for i := range messages {
		_, err := q.client.SendMessage(ctx, &awssqs.SendMessageInput{
			QueueUrl: &q.url, MessageBody: aws.String("{}"),
			MessageAttributes: map[string]types.MessageAttributeValue{
				queue.DefaultKeyAttribute: {
					DataType: aws.String("String"), StringValue: aws.String(fmt.Sprint("k", i)),
				},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	q.source, err = sqs.New(q.client, q.url, sqs.Config{WaitTime: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	return q
}

func (q *sqsQueue) create(ctx context.Context, t *testing.T, name string, attributes map[string]string) string {
	t.Helper()
	out, err := q.client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		t.Fatal(err)
	}
	return aws.ToString(out.QueueUrl)
}

// left is how many messages a queue has, hidden ones too.
func (q *sqsQueue) left(ctx context.Context, t *testing.T, url string) (n int) {
	t.Helper()
	names := []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages,
		types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
	}
	out, err := q.client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{QueueUrl: &url, AttributeNames: names})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		some, err := strconv.Atoi(out.Attributes[string(name)])
		if err != nil {
			t.Fatal(err)
		}
		n += some
	}
	return n
}
