//go:build long

package localtest_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func failingJob(runs *atomic.Int32) consumer.Config {
	return consumer.Config{
		Operation: "mail", Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(context.Context, int) error {
			runs.Add(1)
			return errors.New("the mail server is down")
		}),
	}
}

func setMaxReceiveCount(t *testing.T, stack *localtest.Stack, limit int) {
	t.Helper()
	cfg := aws.Config{Region: "us-east-1", Credentials: aws.AnonymousCredentials{}}
	for _, variable := range stack.Env {
		if url, ok := strings.CutPrefix(variable, "AWS_ENDPOINT_URL_SQS="); ok {
			cfg.BaseEndpoint = &url
		}
	}
	client := awssqs.NewFromConfig(cfg)
	attributes, err := sqsconfig.GetAttributes(t.Context(), client, stack.QueueURL)
	var policy map[string]any
	if err := errors.Join(err, json.Unmarshal([]byte(attributes["RedrivePolicy"]), &policy)); err != nil {
		t.Fatal(err)
	}
	policy["maxReceiveCount"] = limit
	text, err := json.Marshal(policy)
	if err != nil {
		t.Fatal(err)
	}
	_, err = client.SetQueueAttributes(t.Context(), &awssqs.SetQueueAttributesInput{
		QueueUrl: &stack.QueueURL, Attributes: map[string]string{"RedrivePolicy": string(text)},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestFailingJobIsDeadLetteredAfterShortBackoffs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit  int
		change func(*consumer.Config)
		runs   int32
	}{
		"defaults":           {100, func(*consumer.Config) {}, 3},
		"maxReceiveCount 5":  {5, func(*consumer.Config) {}, 3},
		"MaxAttempts":        {5, func(c *consumer.Config) { c.MaxAttempts = 2 }, 2},
		"Dedupe.MaxAttempts": {5, func(c *consumer.Config) { c.Dedupe.MaxAttempts = 2 }, 2},
		"Route.MaxAttempts": {5, func(c *consumer.Config) {
			route := consumer.Route{Operation: c.Operation, Handler: c.Handler, Recovery: c.Recovery, MaxAttempts: 2}
			*c = consumer.Config{Routes: []consumer.Route{route}}
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var runs atomic.Int32
			cfg := failingJob(&runs)
			c.change(&cfg)
			cfg.Observe = func(_ context.Context, e consumer.Event) {
				if e.Delay > 2*time.Second {
					t.Errorf("got a retry delay of %v, want at most 2s", e.Delay)
				}
			}
			stack := localtest.New(t)
			setMaxReceiveCount(t, stack, c.limit)
			m := consumertest.Message("k", 1)
			m.Attributes = append(m.Attributes, queue.Attribute{Name: "Operation-Name", Value: []byte("mail")})
			stack.Send(m)
			stack.Run(cfg)
			dead := stack.DeadLetters()
			if runs.Load() != c.runs || len(dead) != 1 || dead[0].DeadLetterReason != deadletter.Exhausted {
				t.Errorf("got %d runs and dead letters %+v, want %d and one dead letter", runs.Load(), dead, c.runs)
			}
		})
	}
}

func TestTimeoutMessageListsRetrySettings(t *testing.T) {
	t.Parallel()
	got := failureOf(t, func(f *fatalRecorder) {
		stack := localtest.New(f)
		stack.Send(consumertest.Message("k", 1))
		stack.Timeout = 0
		stack.Wait()
	})
	settings := []string{"MaxAttempts", "maxReceiveCount", "MaxBackoff", "VisibilityTimeout", "Stack.Timeout"}
	for _, want := range settings {
		if !strings.Contains(got, want) {
			t.Errorf("got failure %q, want it to contain %q", got, want)
		}
	}
}
