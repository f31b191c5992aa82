//go:build long

package service

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store/dynamo"
)

// envWorker makes the test act as a child process. It holds the emulator's address, the queue to read, and the queue of
// payouts.
const envWorker = "FANOUT_WORKER"

const manySellers = 5000

func awsConfig(endpoint string) aws.Config {
	return aws.Config{
		Region: "us-east-1", BaseEndpoint: &endpoint,
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	}
}

func TestFanOutPaysEachSellerOnceAcrossASIGKILL(t *testing.T) {
	t.Parallel()
	if args := strings.Fields(os.Getenv(envWorker)); len(args) > 0 {
		runWorker(t, awsConfig(args[0]), args[1], args[2])
		return
	}
	emulator := newWatchedEmulator()
	server := httptest.NewServer(emulator)
	t.Cleanup(server.Close)
	endpoint := server.URL
	client := awssqs.NewFromConfig(awsConfig(endpoint))
	_, err := dynamo.Setup(t.Context(), dynamodb.NewFromConfig(awsConfig(endpoint)), "claimonce")
	basetest.Must(t, err)
	weeks := iamtest.CreateQueuesLikeTerraform(t, client, "weeks")
	payouts := iamtest.CreateQueuesLikeTerraform(t, client, "payouts")
	start := func(queueURL string) *subprocess.Process {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), envWorker+"="+endpoint+" "+queueURL+" "+payouts)
		return subprocess.StartInTest(t, cmd)
	}
	basetest.Must(t, producer.Enqueue(t.Context(), sqs.NewSender(sqs.SenderConfig{Client: client}), weeks,
		producer.Job[Week]{Key: "week", Body: Week{End: time.Now()}}))

	payer, first := start(payouts), start(weeks)
	<-emulator.halfway
	first.Kill()
	close(emulator.resumed)
	start(weeks)
	go func() {
		<-emulator.drained
		_ = payer.Signal(os.Kill)
	}()
	paid := ledger{}
	for seller, err := payer.ReadLine(); err == nil; seller, err = payer.ReadLine() {
		paid[seller]++
	}
	paid.wantOnceEach(t, manySellers)
	basetest.WantEqual(t, "dead letters", len(emulator.Messages("payouts-dlq"))+len(emulator.Messages("weeks-dlq")), 0)
	if requests := emulator.CallCount("SendMessageBatch"); requests < manySellers/10*3/2 {
		t.Errorf("got %d requests, want half of the payouts to be sent twice", requests)
	}
}

// A watchedEmulator holds all sends once half of the payouts have been sent, until resumed is closed. It closes
// drained when both queues are empty.
type watchedEmulator struct {
	*awstest.Server

	sends                     atomic.Int32
	halfway, resumed, drained chan struct{}
	drainOnce                 sync.Once
}

func newWatchedEmulator() *watchedEmulator {
	return &watchedEmulator{
		Server: awstest.New(), halfway: make(chan struct{}), resumed: make(chan struct{}), drained: make(chan struct{}),
	}
}

func (e *watchedEmulator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const half = manySellers/10/2 + 2
	operation := r.Header.Get("X-Amz-Target")
	if strings.HasSuffix(operation, "SendMessageBatch") {
		n := e.sends.Add(1)
		if n == half {
			close(e.halfway)
		}
		if n >= half {
			<-e.resumed
		}
	}
	e.Server.ServeHTTP(w, r)
	isDelete := strings.Contains(operation, "DeleteMessage")
	if isDelete && len(e.Messages("weeks")) == 0 && len(e.Messages("payouts")) == 0 {
		e.drainOnce.Do(func() { close(e.drained) })
	}
}

// runWorker runs the guide's job, or a worker that prints the seller of each payment. Both have default settings.
func runWorker(t *testing.T, awsCfg aws.Config, queueURL, payouts string) {
	client := awssqs.NewFromConfig(awsCfg)
	cfg := newPayroll(sqs.NewSender(sqs.SenderConfig{Client: client}), payouts, manySellers).config()
	if queueURL == payouts {
		cfg = ledger{}.config()
		cfg.Handler = consumer.Call(func(_ context.Context, _ string, p Payout) (string, error) {
			_, err := fmt.Fprintln(os.Stdout, p.Seller)
			return "paid-" + p.Seller, err
		})
	}
	var err error
	cfg.Source, err = sqs.New(client, queueURL, sqs.Config{})
	basetest.Must(t, err)
	cfg.Store, err = dynamo.New(dynamodb.NewFromConfig(awsCfg), "claimonce", dynamo.Config{})
	basetest.Must(t, err)
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	basetest.Must(t, consumer.Run(t.Context(), cfg))
}
