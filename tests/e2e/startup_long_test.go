//go:build long

package e2e_test

import (
	"context"
	"crypto/fips140"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/s3blob"
)

// credentialServer returns the URL of a fake credential service that always responds with status. If status is 0, the
// service refuses connections.
func credentialServer(t *testing.T, status int) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
	}))
	t.Cleanup(server.Close)
	if status == 0 {
		server.Close()
	}
	return server.URL
}

func TestCredentialErrorIsFatalOnlyIfMissingOrRejected(t *testing.T) {
	const container, instance = "AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_EC2_METADATA_SERVICE_ENDPOINT"
	for name, c := range map[string]struct {
		service string
		status  int
		ends    bool
	}{
		"the service fails":         {container, http.StatusServiceUnavailable, false},
		"the service throttles":     {container, http.StatusTooManyRequests, false},
		"the service is not up yet": {container, 0, false},
		"the service denies access": {container, http.StatusForbidden, true},
		"a machine outside AWS":     {instance, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetIsolatedAWSEnv(t, map[string]string{
				"AWS_REGION": "eu-west-1", "AWS_EC2_METADATA_DISABLED": "false",
				c.service: credentialServer(t, c.status),
			})
			for part, check := range map[string]func(context.Context) error{
				"queue":  sqs.Queue("https://sqs.eu-west-1.amazonaws.com/123456789012/refunds").Check,
				"table":  dynamo.Table("claimonce").Check,
				"bucket": s3blob.Bucket("results", s3blob.Config{}).CheckAtStartup,
				"audit trail": func(ctx context.Context) error {
					_, err := dynamoaudit.Open(ctx, "claimonce-audit", dynamoaudit.Config{})
					return err
				},
			} {
				t.Run(part, func(t *testing.T) {
					t.Parallel() // The SDK sleeps between retries.
					if err := check(t.Context()); errors.Is(err, dedupe.ErrMisconfigured) != c.ends {
						t.Errorf("got %v; want ErrMisconfigured: %v", err, c.ends)
					}
				})
			}
		})
	}
}

// With GODEBUG=fips140=only, MD5 panics. The SDK computes it by default for each message that it receives or sends.
// The mode is fixed when a process starts, so the worker runs in a child process. The server stays in the parent.
func TestWorkerRunsInFIPSOnlyMode(t *testing.T) {
	if fips140.Enforced() {
		handleTwoMessages(t, os.Getenv("QUEUE_URL"), os.Getenv("REPLIES_URL"))
		return
	}
	server := awstest.New()
	listener, err := server.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	c := newCloud(t, server, "work")
	replies := c.makeQueue("replies", nil)
	c.sendKeyed("refund-1", `{}`)
	c.send(`{}`, nil)

	pointSDKAt(t, listener.URL(), "a secret that is long enough for FIPS")
	worker := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	worker.Env = append(os.Environ(), "GODEBUG=fips140=only", "QUEUE_URL="+c.queue, "REPLIES_URL="+replies)
	if out, err := worker.CombinedOutput(); err != nil {
		t.Fatalf("the worker exited with %v:\n%s", err, out)
	}

	c.wantState(dedupe.Key{Operation: "refund", ID: "refund-1"}, store.StateCompleted)
	for name, want := range map[string]int{"work": 0, "work-dead": 1, "replies": 1} {
		if got := len(server.Messages(name)); got != want {
			t.Errorf("got %d messages in the queue %s, want %d", got, name, want)
		}
	}
}

// handleTwoMessages runs a worker that replies to each refund, and stops it after two deliveries.
func handleTwoMessages(t *testing.T, queueURL, repliesURL string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var deliveries atomic.Int32
	err := consumer.Run(ctx, consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(queueURL, sqs.Config{WaitTime: time.Second}),
		Store:     dynamo.Table(table),
		Recovery:  dedupe.AtLeastOnce(),
		Dedupe:    dedupe.Config{Sender: sqs.NewSender(sqs.SenderConfig{})},
		Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ struct{}) (string, error) {
			return "done", outbox.Send(ctx, op,
				dedupe.OutboxMessage{To: repliesURL, Key: "reply-1", Body: []byte(`{}`)})
		}),
		Observe: func(context.Context, consumer.Event) {
			if deliveries.Add(1) == 2 {
				stop()
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
}
