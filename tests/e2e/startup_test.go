package e2e_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/postgres"
)

func TestOnlyMisconfigurationAbortsStartup(t *testing.T) {
	for code, want := range map[string]error{
		"ThrottlingException": nil, "ProvisionedThroughputExceededException": nil, "RequestLimitExceeded": nil,
		"InternalServerError": nil, "TransactionConflictException": nil,
		"AccessDeniedException": queue.ErrMisconfigured, "ValidationException": queue.ErrMisconfigured,
	} {
		withAWS(t, func(t *testing.T, h *harness) {
			for _, call := range []string{"DescribeTable", "GetItem"} { // GetItem is the fallback check.
				h.aws.server.Inject(awstest.FailBefore(call, http.StatusBadRequest, code).Once())
			}
			h.wantStart(t, code, want)
		})
	}
}

func TestSecondRunWithTheSameSourceFailsAtOnce(t *testing.T) {
	onSQSAndKafka(t, func(t *testing.T, b *dualTransport) {
		for name, source := range map[string]queue.Source{
			overSQS: b.source(), overKafka: b.topic(), "memqueue": memqueue.New(memqueue.Config{}).Source(),
		} {
			run := func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				return consumer.Run(ctx, consumer.Config{
					Operation: "mail", Source: source, Store: b.records(), Recovery: dedupe.AtLeastOnce(),
					Handler: consumer.Job(func(context.Context, int) error { return nil }),
				})
			}
			if err := run(); err != nil {
				t.Errorf("%s: got %v from an ordinary shutdown, want nil", name, err)
			}
			start := time.Now()
			err := run()
			if !errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), "create a new one") {
				t.Errorf("%s: got %v, want a configuration error that says what to do", name, err)
			}
			basetest.WantEqual(t, name+": duration of the second Run", time.Since(start), 0)
		}
	})
}

// wantStart runs a worker and checks that Run returns want. If want is nil, the worker must also handle a message.
func (h *harness) wantStart(t *testing.T, code string, want error) {
	t.Helper()
	once := dynamodb.New(h.aws.dynamo.Options(), func(o *dynamodb.Options) { o.RetryMaxAttempts = 1 })
	s, err := dynamo.New(once, table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	c, err := workertest.NewConsumer(workertest.Operation, h.aws.source(), s, consumer.JSON(h.CountAndHandle),
		h.Config)
	if err != nil {
		t.Fatal(err)
	}
	h.aws.sendKeyed("k", `{"amount":1}`)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := c.Run(ctx); !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", code, err, want)
	}
	if want == nil {
		h.WantRuns("k", 1)
	}
}

func TestBusyCredentialServiceIsNotMisconfiguration(t *testing.T) {
	for cause, want := range map[error]bool{
		&smithy.GenericAPIError{Code: "Throttling"}: false,
		&smithyhttp.ResponseError{
			Response: &smithyhttp.Response{Response: &http.Response{StatusCode: http.StatusServiceUnavailable}},
		}: false,
		errors.New("no such profile"): true,
	} {
		withAWS(t, func(t *testing.T, h *harness) {
			h.aws.cfg.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				return aws.Credentials{}, cause
			})
			h.aws.useHTTPClient(h.aws.server.Client())
			if err := h.NewConsumer().Check(t.Context()); err == nil || errors.Is(err, queue.ErrMisconfigured) != want {
				t.Errorf("got %v, want a configuration error: %v", err, want)
			}
		})
	}
}

// creatingTableClient is an HTTP client that rewrites responses so that every table has the status CREATING.
type creatingTableClient struct{ base *http.Client }

func (c creatingTableClient) Do(r *http.Request) (*http.Response, error) {
	res, err := c.base.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	body, err := io.ReadAll(res.Body)
	res.Body = io.NopCloser(strings.NewReader(strings.ReplaceAll(string(body), "ACTIVE", "CREATING")))
	res.Header.Del("X-Amz-Crc32")
	return res, err
}

func TestTableBeingCreatedIsNotMisconfiguration(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.useHTTPClient(creatingTableClient{h.aws.server.Client()})
		err := h.NewConsumer().Check(t.Context())
		if err == nil || errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), "CREATING") {
			t.Errorf("got %v, want a transient error that mentions the status", err)
		}
	})
}

func TestWorkerReportsEachQueueAndTableProblemOnce(t *testing.T) {
	server, err := awstest.New().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	missing := server.URL() + "/000000000000/work-missing"
	for _, c := range []struct {
		url, secret string
		says        map[string]int
	}{
		{missing, "test", map[string]int{"work-missing in region": 1, "there is no such table": 1}},
		{"", "", map[string]int{"not a valid queue URL": 1, "no credentials: for": 2, "table claimonce": 1}},
	} {
		pointSDKAt(t, server.URL(), c.secret)
		err := consumer.Run(t.Context(), consumer.Config{
			Operation: "mail", Source: sqs.Queue(c.url), Store: dynamo.Table("claimonce"),
			Handler: consumer.Job(func(context.Context, int) error { return nil }), Recovery: dedupe.AtLeastOnce(),
		})
		if !errors.Is(err, dedupe.ErrMisconfigured) {
			t.Fatalf("got %v, want ErrMisconfigured", err)
		}
		for part, want := range c.says {
			if got := strings.Count(err.Error(), part); got != want {
				t.Errorf("got %v\nwhich contains %q %d times, want %d", err, part, got, want)
			}
		}
	}
}

// pointSDKAt overrides the AWS environment variables so that the SDK uses the given endpoint and secret.
func pointSDKAt(t *testing.T, endpoint, secret string) {
	t.Helper()
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": secret, "AWS_SECRET_ACCESS_KEY": secret,
	})
}

func TestTransactionForWrongStoreTypeStopsEveryWorker(t *testing.T) {
	t.Parallel()
	for _, join := range []func(context.Context, *dedupe.Operation) (string, error){
		func(_ context.Context, op *dedupe.Operation) (string, error) { return "", dynamo.Tx(op) },
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return postgres.Tx[string](ctx, op, nil)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := workertest.NewHarness(t)
			h.Handle = func(ctx context.Context, op *dedupe.Operation, _ workertest.OrderPayload) (string, error) {
				return join(ctx, op)
			}
			h.Queue.Send(workertest.NewMessage("k", `{}`))
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			for range 2 {
				err := h.NewConsumer().Run(ctx)
				n := h.Store.PeekRecord(workertest.KeyOf("k")).Retry.Attempt
				if !errors.Is(err, dedupe.ErrMisconfigured) || n != 0 {
					t.Errorf("got %v after %d attempts, want ErrMisconfigured after 0 attempts", err, n)
				}
			}
		})
	}
}
