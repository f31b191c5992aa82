//go:build integration

package languages_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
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
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// workerTimeout is a generous timeout that only keeps a failing test from hanging.
const workerTimeout = 2 * time.Minute

type refund struct {
	Order string `json:"order"`
	Cents int    `json:"cents"`
	Note  string `json:"note"`
}

// A fixture holds a queue, its dead-letter queue and a table, and records the refunds that workers pay.
type fixture struct {
	t     *testing.T
	env   []string // environment variables for the producers and the CLI
	sqs   *awssqs.Client
	table *dynamodb.Client
	queue string
	dead  string
	paid  []refund
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	server := httptest.NewServer(awstest.New())
	t.Cleanup(server.Close)
	cfg := aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &server.URL,
	}
	s := &fixture{t: t, sqs: awssqs.NewFromConfig(cfg), table: dynamodb.NewFromConfig(cfg)}
	home := t.TempDir() // Keep the developer's own AWS configuration out of the test.
	s.env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + home, "CLAIMONCE_AUDIT_FILE=" + filepath.Join(home, "audit.jsonl"),
		"AWS_ENDPOINT_URL=" + server.URL, "AWS_REGION=us-east-1", "AWS_DEFAULT_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test",
	}
	s.dead = s.createQueue("refunds-dlq", map[string]string{"MessageRetentionPeriod": "1209600"})
	about, err := s.sqs.GetQueueAttributes(t.Context(), &awssqs.GetQueueAttributesInput{
		QueueUrl: &s.dead, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	s.must(err)
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":100}`, about.Attributes["QueueArn"])
	s.queue = s.createQueue("refunds", map[string]string{"RedrivePolicy": policy})
	_, err = dynamo.Setup(t.Context(), s.table, "claimonce")
	s.must(err)
	return s
}

func (s *fixture) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *fixture) createQueue(name string, attributes map[string]string) (url string) {
	s.t.Helper()
	out, err := s.sqs.CreateQueue(s.t.Context(), &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	s.must(err)
	return *out.QueueUrl
}

// tool returns the path in the given environment variable. If the variable is unset, the test fails in CI and is
// skipped elsewhere.
func (s *fixture) tool(variable string) string {
	s.t.Helper()
	path := os.Getenv(variable)
	if path == "" && os.Getenv("CI") == "true" {
		s.t.Fatalf("%s is not set", variable)
	} else if path == "" {
		s.t.Skipf("%s is not set; run bash .ci/run ecosystem/clients", variable)
	}
	return path
}

func (s *fixture) run(program string, args ...string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Env = s.env
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

func (s *fixture) python(script, argument string) {
	s.t.Helper()
	s.run(s.tool("CLAIMONCE_PYTHON"), script, s.queue, argument)
}

// node runs a Node script. It first copies the script next to the pinned node_modules, because Node resolves imports
// relative to the script.
func (s *fixture) node(script, argument string) {
	s.t.Helper()
	folder := s.t.TempDir()
	s.must(os.Symlink(s.tool("CLAIMONCE_NODE_MODULES"), filepath.Join(folder, "node_modules")))
	code, err := os.ReadFile(script)
	s.must(err)
	s.must(os.WriteFile(filepath.Join(folder, script), code, 0o600))
	s.run("node", filepath.Join(folder, script), s.queue, argument)
}

func (s *fixture) redriveRejected() {
	s.t.Helper()
	s.run(s.tool("CLAIMONCE_COMMAND"), "redrive", "--operation", "refund", "--queue", "refunds", "--invalid", "--yes")
}

// runWorker runs a worker until it has settled n messages, and returns their events. change may be nil.
func (s *fixture) runWorker(n int, change func(*consumer.Config)) (events []consumer.Event) {
	s.t.Helper()
	ctx, stop := context.WithTimeout(s.t.Context(), workerTimeout)
	defer stop()
	source, err := sqs.New(s.sqs, s.queue, sqs.Config{WaitTime: time.Second})
	s.must(err)
	records, err := dynamo.New(s.table, "claimonce", dynamo.Config{})
	s.must(err)
	settled := make(chan consumer.Event, 100)
	cfg := consumer.Config{
		Operation: "refund", Source: source, Store: records, Recovery: dedupe.AtMostOnce(), Workers: 1,
		Handler: consumer.Job(func(_ context.Context, r refund) error {
			s.paid = append(s.paid, r)
			return nil
		}),
		Observe: func(_ context.Context, e consumer.Event) { settled <- e },
		Logger:  slog.New(slog.NewTextHandler(s.t.Output(), nil)),
	}
	if change != nil {
		change(&cfg)
	}
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(ctx, cfg) }()
	for len(events) < n {
		select {
		case e := <-settled:
			events = append(events, e)
		case err := <-ended:
			s.t.Fatalf("the worker exited with %v after %d of %d messages", err, len(events), n)
		}
	}
	stop()
	s.must(<-ended)
	return events
}

// deadLetterDetail expects exactly one dead letter and returns its detail attribute. The message stays in the queue.
func (s *fixture) deadLetterDetail() string {
	s.t.Helper()
	out, err := s.sqs.ReceiveMessage(s.t.Context(), &awssqs.ReceiveMessageInput{
		QueueUrl: &s.dead, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
	})
	s.must(err)
	if len(out.Messages) != 1 {
		s.t.Fatalf("got %d dead letters, want 1", len(out.Messages))
	}
	deadLetter := out.Messages[0]
	_, err = s.sqs.ChangeMessageVisibility(s.t.Context(), &awssqs.ChangeMessageVisibilityInput{
		QueueUrl: &s.dead, ReceiptHandle: deadLetter.ReceiptHandle,
	})
	s.must(err)
	return aws.ToString(deadLetter.MessageAttributes["Claimonce-Detail"].StringValue)
}
