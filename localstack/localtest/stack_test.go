//go:build long

package localtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/config"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestRunWaitsForRetryAndDeadLettersCanBeReread(t *testing.T) {
	t.Parallel()
	var runs atomic.Int32
	stack := localtest.New(t)
	stack.Send(consumertest.Message("", `{"Type": "Notification", "TopicArn": "arn:aws:sns:us-east-1:000000000000:t",
		"MessageId": "m", "Message": "1", "MessageAttributes": {"Idempotency-Key": {"Type": "String", "Value": "k"}}}`))
	for range 12 { // more than the ten that a single receive can return
		stack.Send(consumertest.Message("", "no key"))
	}
	stack.Run(consumer.Config{
		Operation: "mail", Recovery: dedupe.AtLeastOnce(), Source: sqs.Queue(productionQueue, sqs.SNS),
		Handler: consumer.Job(func(context.Context, int) error {
			if runs.Add(1) == 1 {
				return errors.New("not yet")
			}
			return nil
		}),
	})
	stack.Wait()
	for range 2 {
		if dead := len(stack.DeadLetters()); runs.Load() != 2 || dead != 12 {
			t.Errorf("got %d runs and %d dead letters, want 2 and 12", runs.Load(), dead)
		}
	}
}

func setEndpoint(t *testing.T, url string) {
	t.Setenv("AWS_ENDPOINT_URL", url)
	t.Setenv("AWS_ENDPOINT_URL_SQS", "")
	t.Setenv("AWS_ENDPOINT_URL_DYNAMODB", "")
}

func TestStacksShareServerAndCleanUpResources(t *testing.T) {
	server := awstest.New()
	listener, err := server.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	setEndpoint(t, listener.URL())
	t.Run("two stacks", func(t *testing.T) {
		a, b := localtest.New(t), localtest.New(t)
		if a.QueueURL == b.QueueURL || a.Table == b.Table ||
			!slices.Contains(a.Env, "AWS_ENDPOINT_URL_DYNAMODB="+listener.URL()) {
			t.Errorf("got %+v and %+v, want different names on %s", a, b, listener.URL())
		}
	})
	if queues, tables := server.CallCount("DeleteQueue"), server.CallCount("DeleteTable"); queues != 4 || tables != 2 {
		t.Errorf("deleted %d queues and %d tables, want 4 and 2", queues, tables)
	}
}

func TestDeadLetterQueueAcceptsOnlyTheStacksQueue(t *testing.T) {
	server := httptest.NewServer(awstest.New())
	t.Cleanup(server.Close)
	setEndpoint(t, server.URL)
	stack := localtest.New(t)
	client := awssqs.New(awssqs.Options{Region: "us-east-1", BaseEndpoint: &server.URL})
	got, err := client.GetQueueAttributes(t.Context(), &awssqs.GetQueueAttributesInput{
		QueueUrl: new(stack.QueueURL + "-dlq"), AttributeNames: []types.QueueAttributeName{"RedriveAllowPolicy"},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := `{"redrivePermission":"byQueue","sourceQueueArns":["arn:aws:sqs:us-east-1:000000000000:` +
		path.Base(stack.QueueURL) + `"]}`
	if policy := got.Attributes["RedriveAllowPolicy"]; policy != want {
		t.Errorf("got policy %q, want %s", policy, want)
	}
}

func TestEnvOverridesSettingsThatBypassCustomEndpoints(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true",
		"AWS_USE_FIPS_ENDPOINT":               "true",
		"AWS_USE_DUALSTACK_ENDPOINT":          "true",
	})
	stack := localtest.New(t)
	for _, variable := range stack.Env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	cfg, err := config.LoadDefaultConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	client := awssqs.NewFromConfig(cfg)
	if client.Options().BaseEndpoint == nil {
		t.Fatal("got a client for AWS, want one for the stack's server")
	}
	if _, err := client.ListQueues(t.Context(), &awssqs.ListQueuesInput{}); err != nil {
		t.Error(err)
	}
}

// fatalRecorder is a testing.TB that records the Fatalf message instead of failing the test.
type fatalRecorder struct {
	testing.TB

	why string
}

func (f *fatalRecorder) Fatalf(format string, args ...any) {
	f.why = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failureOf runs test and returns its failure message, or "" if it passes. It uses a separate goroutine because Fatalf
// calls runtime.Goexit.
func failureOf(t *testing.T, test func(*fatalRecorder)) string {
	t.Helper()
	f := &fatalRecorder{TB: t}
	var run sync.WaitGroup
	run.Go(func() { test(f) })
	run.Wait()
	return f.why
}

func TestRealAWSEndpointOrInvalidConfigFailsTheTest(t *testing.T) {
	for url, want := range map[string]string{
		"https://sqs.eu-west-1.amazonaws.com": "is the real AWS",
		"https://sqs.eu-west-1.api.aws":       "is the real AWS",
		"":                                    "Recovery is required",
	} {
		setEndpoint(t, url)
		why := failureOf(t, func(f *fatalRecorder) {
			stack := localtest.New(f)
			stack.Send(consumertest.Message("k", 1))
			stack.Run(consumer.Config{})
		})
		if !strings.Contains(why, want) {
			t.Errorf("endpoint %q: got failure %q, want it to contain %q", url, why, want)
		}
	}
}

func countingRoute(operation string, runs *atomic.Int32) consumer.Route {
	job := consumer.Job(func(context.Context, int) error {
		runs.Add(1)
		return nil
	})
	return consumer.Route{Operation: operation, Handler: job, Recovery: dedupe.AtLeastOnce()}
}

func TestRunProcessesEveryRoute(t *testing.T) {
	t.Parallel()
	var mails, invoices atomic.Int32
	stack := localtest.New(t)
	for _, name := range []string{"mail", "invoice", "mail"} {
		stack.Send(consumertest.MessageOfType(name, "order-17", 1))
	}
	stack.Send(consumertest.Message("order-17", 1))
	stack.Run(consumer.Config{
		Routes: []consumer.Route{countingRoute("mail", &mails), countingRoute("invoice", &invoices)},
	})
	if mails.Load() != 1 || invoices.Load() != 1 {
		t.Errorf("got %d emails and %d invoices, want one of each", mails.Load(), invoices.Load())
	}
	if dead := stack.DeadLetters(); len(dead) != 1 || dead[0].DeadLetterReason != deadletter.UnknownOperation {
		t.Errorf("got dead letters %+v, want only the message without a type", dead)
	}
}

func TestUnknownMessageTypeIsReportedInFailure(t *testing.T) {
	t.Parallel()
	why := failureOf(t, func(f *fatalRecorder) {
		stack := localtest.New(f)
		stack.Send(consumertest.MessageOfType("typo", "order-17", 1))
		stack.Run(consumer.Config{Routes: []consumer.Route{countingRoute("mail", new(atomic.Int32))}})
	})
	if !strings.Contains(why, `"typo"`) {
		t.Errorf("got failure %q, want it to mention the unknown type", why)
	}
}

func TestFIFOQueueKeepsOrderAndDeliversDuplicates(t *testing.T) {
	t.Parallel()
	var order, deliveries atomic.Int64
	cfg := consumer.Config{
		Operation: "book", Recovery: dedupe.AtLeastOnce(),
		Observe: func(context.Context, consumer.Event) { deliveries.Add(1) },
		Handler: consumer.Job(func(_ context.Context, n int64) error {
			order.Store(order.Load()*10 + n)
			if n != 2 {
				return dedupe.Permanent(errors.New("rejected"))
			}
			return nil
		}),
	}

	stack := localtest.NewFIFO(t)
	for _, n := range []int{1, 2, 2, 3} {
		m := consumertest.Message(fmt.Sprint("entry-", n), n)
		m.Group = "account-7"
		stack.Send(m)
	}
	stack.Run(cfg)

	dead := stack.DeadLetters()
	if order.Load() != 123 || deliveries.Load() < 4 || len(dead) != 2 || dead[0].Group != "account-7" {
		t.Errorf("got order %d, %d deliveries and dead letters %+v; want 123, at least 4, and two in group account-7",
			order.Load(), deliveries.Load(), dead)
	}
}

func TestMoreThanTenFIFODeadLettersFailTheTest(t *testing.T) {
	t.Parallel()
	why := failureOf(t, func(f *fatalRecorder) {
		stack := localtest.NewFIFO(f)
		m := consumertest.Message("", "no key")
		m.Group = "account-7"
		for range 11 {
			stack.Send(m)
		}
		stack.Run(mailer(new(atomic.Int32)))
		stack.DeadLetters()
	})
	if !strings.Contains(why, "there are 11 dead letters") {
		t.Errorf("got failure %q, want it to report the number of dead letters", why)
	}
}

func TestFIFOMessageWithoutAGroupFailsTheTest(t *testing.T) {
	t.Parallel()
	why := failureOf(t, func(f *fatalRecorder) { localtest.NewFIFO(f).Send(consumertest.Message("k", 1)) })
	if !strings.Contains(why, "needs a Group") {
		t.Errorf("got failure %q, want one that asks for a Group", why)
	}
}
