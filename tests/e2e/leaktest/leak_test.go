package leaktest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"go.uber.org/goleak"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/s3blob"
)

// startAWS starts an emulator that outlives the leak checks, and points the SDK's default configuration at it.
func startAWS(t *testing.T) {
	t.Helper()
	server, err := awstest.New().Listen("127.0.0.1:0")
	basetest.Must(t, err)
	t.Cleanup(func() { basetest.Must(t, server.Close()) })
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": server.URL(), "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
		"AWS_REGION": "us-east-1",
	})
}

// serve starts a server that gives every request the same response, and returns its URL.
func serve(t *testing.T, status int, body string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = fmt.Fprint(w, body)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func jobConfig(stack *localtest.Stack) consumer.Config {
	return consumer.Config{
		Operation: "mail", Recovery: dedupe.AtLeastOnce(), Logger: slog.New(slog.DiscardHandler),
		Source:  sqs.Queue(stack.QueueURL, sqs.Config{WaitTime: time.Second}), // Shutdown waits for the last poll.
		Store:   dynamo.Table(stack.Table),
		Handler: consumer.Job(func(context.Context, int) error { return nil }),
	}
}

// wantNoLeakAfterOneJob sends a job, and runs a worker until it has finished it.
func wantNoLeakAfterOneJob(t *testing.T, stack *localtest.Stack, key string, cfg consumer.Config) {
	t.Helper()
	stack.Send(consumertest.Message(key, 1))
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	cfg.Observe = func(_ context.Context, e consumer.Event) {
		if !e.Ran || e.Err != nil {
			t.Errorf("got %+v, want a successful run", e)
		}
		stop()
	}
	basetest.Must(t, consumer.Run(ctx, cfg))
}

func TestRunLeavesNoGoroutinesAndItsStoreCanRunAgain(t *testing.T) {
	basetest.SkipIfShort(t)
	startAWS(t)
	stack := localtest.New(t)
	first, second := jobConfig(stack), jobConfig(stack)
	second.Store = first.Store
	wantNoLeakAfterOneJob(t, stack, "first", first)
	wantNoLeakAfterOneJob(t, stack, "second", second)
}

// The source and the store make their own copies of the SDK's default HTTP client.
func TestRunLeavesNoGoroutinesWithTheUsersAWSConfig(t *testing.T) {
	basetest.SkipIfShort(t)
	startAWS(t)
	stack := localtest.New(t)
	cfg := jobConfig(stack)
	awsCfg, err := config.LoadDefaultConfig(t.Context())
	basetest.Must(t, err)
	cfg.Source, err = sqs.New(awssqs.NewFromConfig(awsCfg), stack.QueueURL, sqs.Config{WaitTime: time.Second})
	basetest.Must(t, err)
	cfg.Store, err = dynamo.New(dynamodb.NewFromConfig(awsCfg), stack.Table, dynamo.Config{})
	basetest.Must(t, err)
	wantNoLeakAfterOneJob(t, stack, "k", cfg)
}

func TestRunLeavesNoGoroutinesAfterSendingAnOutboxMessage(t *testing.T) {
	basetest.SkipIfShort(t)
	startAWS(t)
	stack, receiver := localtest.New(t), localtest.New(t)
	cfg := jobConfig(stack)
	cfg.Dedupe.Sender = sqs.NewSender(sqs.SenderConfig{})
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ int) (int, error) {
		return 0, outbox.Send(ctx, op, dedupe.OutboxMessage{To: receiver.QueueURL, Body: []byte("1")})
	})
	wantNoLeakAfterOneJob(t, stack, "k", cfg)
}

func TestFailedStartLeavesNoGoroutines(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *consumer.Config){
		"the table is missing": func(*testing.T, *consumer.Config) {},
		"a setting is invalid": func(_ *testing.T, cfg *consumer.Config) { cfg.Workers = -1 },
		"results are kept in S3": func(t *testing.T, cfg *consumer.Config) {
			t.Helper()
			t.Setenv("AWS_ENDPOINT_URL_S3", serve(t, http.StatusNotFound, "<Error><Code>NoSuchKey</Code></Error>"))
			var err error
			cfg.Dedupe.Results, err = results.New(results.Config{Blobs: s3blob.Bucket("results", s3blob.Config{})})
			basetest.Must(t, err)
		},
		"credentials come from the container's host": useContainerCredentials,
		"credentials come from STS":                  useWebIdentity,
	} {
		t.Run(name, func(t *testing.T) {
			startAWS(t)
			cfg := jobConfig(localtest.New(t))
			cfg.Store = dynamo.Table("missing")
			change(t, &cfg)
			defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
			err := consumer.Run(t.Context(), cfg)
			if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(err.Error(), "no such table") {
				t.Errorf("got %v, want an error about the missing table", err)
			}
		})
	}
}

func useContainerCredentials(t *testing.T, _ *consumer.Config) {
	t.Helper()
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI",
		serve(t, http.StatusOK, `{"AccessKeyId": "test", "SecretAccessKey": "test"}`))
}

func useWebIdentity(t *testing.T, _ *consumer.Config) {
	t.Helper()
	token := filepath.Join(t.TempDir(), "token")
	basetest.Must(t, os.WriteFile(token, []byte("test"), 0o600))
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token)
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::000000000000:role/worker")
	t.Setenv("AWS_ENDPOINT_URL_STS", serve(t, http.StatusOK, `<Response><AssumeRoleWithWebIdentityResult><Credentials>
		<AccessKeyId>test</AccessKeyId><SecretAccessKey>test</SecretAccessKey><SessionToken>test</SessionToken>
		<Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>`))
}

func TestLocaltestLeavesNoGoroutines(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, c := range map[string]struct{ inProcess, useConfiguredStore bool }{
		"with an endpoint": {}, "with the configured store": {useConfiguredStore: true},
		"in-process": {inProcess: true},
	} {
		t.Run(name, func(t *testing.T) {
			startAWS(t)
			if c.inProcess {
				t.Setenv("AWS_ENDPOINT_URL", "")
			}
			before := goleak.IgnoreCurrent()
			t.Cleanup(func() { goleak.VerifyNone(t, before) }) // Runs after the stack's own cleanup.
			stack := localtest.New(t)
			stack.UseConfiguredStore = c.useConfiguredStore
			stack.Send(consumertest.Message("k", 1))
			stack.Run(jobConfig(stack))
			basetest.WantEqual(t, "dead letters", len(stack.DeadLetters()), 0)
		})
	}
}
