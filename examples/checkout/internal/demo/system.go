package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/examples/checkout/shop"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	partAPI      = "api"
	partWorker   = "worker"
	partProvider = "provider"
)

// A shopHarness is the demo's infrastructure: a fake SQS and DynamoDB, a load balancer, and the child processes that
// get killed (API, worker and provider). It lives in the parent process, and the queue and table are lost when that
// process exits.
type shopHarness struct {
	aws      *awstest.Server
	dir      string // directory that holds the provider's journal
	parts    map[string]*restartableProcess
	network  lossyProxy
	timeline orderTimeline
	front    *httptest.Server
	provider *fakebank.Client
	lookups  atomic.Int64 // number of lookups that reconcilers sent to the provider
}

func newShopHarness(onCrash func(error)) *shopHarness {
	s := &shopHarness{aws: awstest.New(), parts: map[string]*restartableProcess{
		partAPI: {onCrash: onCrash}, partWorker: {onCrash: onCrash}, partProvider: {onCrash: onCrash},
	}}
	s.network = lossyProxy{api: s.parts[partAPI], responses: map[string][]string{}}
	s.timeline.events = map[string][]timelineEvent{}
	return s
}

func (s *shopHarness) open(ctx context.Context, guess, narrate bool) error {
	web, err := fs.Sub(shop.Web, "web")
	if err != nil {
		return err
	}
	queue, err := s.startFakeAWS(ctx)
	if err != nil {
		return err
	}
	s.dir, err = os.MkdirTemp("", "claimonce-checkout-")
	if err != nil {
		return err
	}
	s.front = httptest.NewServer(s.routes(web))
	provider := s.front.URL + "/provider"
	journal := filepath.Join(s.dir, "charges.jsonl")
	s.provider = fakebank.NewClient(provider, time.Minute, nil)
	for name, p := range s.parts {
		p.settings = childSettings{Part: name, Queue: queue, Provider: provider, Journal: journal, Guess: guess}
		if narrate {
			p.settings.Timeline = timelineClient(s.front.URL + "/story/")
		}
		if err := p.start(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *shopHarness) close() {
	for _, p := range s.parts {
		p.kill()
	}
	_ = os.RemoveAll(s.dir)
}

// receiptsByKey returns the provider's receipt IDs, grouped by the customer's idempotency key.
func (s *shopHarness) receiptsByKey(ctx context.Context) (map[string][]string, error) {
	all, err := s.provider.Find(ctx, "")
	byKey := map[string][]string{}
	for _, receipt := range all {
		byKey[receipt.Operation] = append(byKey[receipt.Operation], receipt.ID)
	}
	return byKey, err
}

const queueName = "work"

// startFakeAWS starts an in-memory queue and table, and sets environment variables so that the AWS SDK uses them in
// this process and its children.
func (s *shopHarness) startFakeAWS(ctx context.Context) (queueURL string, err error) {
	listener, err := s.aws.Listen("127.0.0.1:0") //nolint:contextcheck // The server runs until the process exits.
	if err != nil {
		return "", err
	}
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": listener.URL(), "AWS_ENDPOINT_URL_SQS": listener.URL(),
		"AWS_ENDPOINT_URL_DYNAMODB": listener.URL(), "AWS_REGION": "us-east-1",
		"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false", "AWS_PROFILE": "",
		"AWS_USE_FIPS_ENDPOINT": "false", "AWS_USE_DUALSTACK_ENDPOINT": "false",
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_SESSION_TOKEN": "",
	} {
		if err := os.Setenv(name, value); err != nil {
			return "", err
		}
	}
	awsCfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return "", err
	}
	queueURL, _, queueErr := testsetup.MakeQueues(ctx, sqs.NewFromConfig(awsCfg), queueName, "replies")
	_, tableErr := dynamo.Setup(ctx, dynamodb.NewFromConfig(awsCfg), table)
	return queueURL, errors.Join(queueErr, tableErr)
}

// countQueuedMessages counts the messages in the queue and in its dead-letter queue.
func (s *shopHarness) countQueuedMessages() (queued, dead int) {
	return len(s.aws.Messages(queueName)), len(s.aws.Messages(queueName + "-dlq"))
}

// A lossyProxy simulates an unreliable network between the customers and the API. It drops some responses after the API
// has processed the request.
type lossyProxy struct {
	api         http.Handler
	lossPercent atomic.Int64
	replayed    atomic.Int64

	mu        sync.Mutex
	responses map[string][]string // response summaries, by idempotency key
}

func (p *lossyProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response := httptest.NewRecorder()
	p.api.ServeHTTP(response, r)
	lost := rand.Int64N(100) < p.lossPercent.Load()
	if key := r.Header.Get("Idempotency-Key"); key != "" {
		p.recordResponse(key, response, lost)
	}
	if lost {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(w)
}

func (p *lossyProxy) recordResponse(key string, response *httptest.ResponseRecorder, lost bool) {
	text := fmt.Sprint(response.Code, " ", http.StatusText(response.Code))
	if response.Header().Get("Idempotent-Replayed") == "true" {
		p.replayed.Add(1)
		text += ", replayed"
	}
	if lost {
		text += ", dropped"
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.responses[key] = append(p.responses[key], text)
}

func (p *lossyProxy) responsesFor(key string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.responses[key]
}
