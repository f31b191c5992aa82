//go:build long

package localtest_test

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// TestMain lets this test binary stand in for the user's worker binary.
func TestMain(m *testing.M) {
	if os.Getenv("BANK_URL") != "" {
		log.Fatal(consumer.Run(context.Background(), refundWorkerConfig()))
	}
	m.Run()
}

func refundWorkerConfig() consumer.Config {
	pay := func(ctx context.Context, key string, _ struct{ Cents int }) (string, error) {
		return callBank(ctx, http.MethodPost, key)
	}
	find := func(ctx context.Context, q reconcile.Query) (string, bool, error) {
		id, err := callBank(ctx, http.MethodGet, q.DownstreamKey)
		return id, id != "", err
	}
	cfg := consumer.Config{Operation: "refund", Store: dynamo.Table(os.Getenv("TABLE")), Handler: consumer.Call(pay)}
	cfg.Source = sqs.Queue(os.Getenv("QUEUE_URL"), sqs.Config{VisibilityTimeout: 3 * time.Second})
	cfg.Dedupe.Lease, cfg.Dedupe.MaxClockSkew = 3*time.Second, 2*time.Second
	cfg.Recovery = reconcile.Lookup(time.Second, find).WithMaxSearchLag(0) // only if your worker uses a lookup
	return cfg
}

func callBank(ctx context.Context, method, key string) (id string, err error) {
	request, err := http.NewRequestWithContext(ctx, method, os.Getenv("BANK_URL")+"/"+key, http.NoBody)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func startWorker(t *testing.T, stack *localtest.Stack, binary string, env ...string) (kill func()) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), binary)
	cmd.Env = slices.Concat(os.Environ(), stack.Env, env)
	cmd.Env = append(cmd.Env, "QUEUE_URL="+stack.QueueURL, "TABLE="+stack.Table)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	t.Cleanup(kill)
	return kill
}

func TestKilledWorkerPaysOnce(t *testing.T) {
	t.Parallel()
	binary := os.Args[0]
	var payments atomic.Int32
	paid := make(chan struct{})
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && payments.Add(1) == 1 {
			close(paid)
			<-t.Context().Done() // The first payment gets no response.
		}
		if payments.Load() > 0 {
			_, _ = io.WriteString(w, "re_1")
		}
	}))
	t.Cleanup(bank.Close)

	stack := localtest.New(t)
	stack.Send(consumertest.Message("refund-17", `{"cents": 4200}`))
	kill := startWorker(t, stack, binary, "BANK_URL="+bank.URL)
	select {
	case <-paid:
	case <-time.After(stack.Timeout):
		t.Fatal("the worker did not call the bank")
	}
	kill()
	startWorker(t, stack, binary, "BANK_URL="+bank.URL)
	stack.Wait()

	if dead := stack.DeadLetters(); payments.Load() != 1 || len(dead) != 0 {
		t.Errorf("got %d payments and %d dead letters, want 1 and 0", payments.Load(), len(dead))
	}
}

func TestJobRunsOnceDespiteDynamoDBFaults(t *testing.T) {
	var runs atomic.Int32
	cfg := consumer.Config{
		Operation: "mail", Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(func(context.Context, int) error { runs.Add(1); return nil }),
	}
	m := consumertest.Message("user-1", 1)

	db := awstest.New()
	server := httptest.NewServer(db)
	t.Cleanup(server.Close)
	t.Setenv("AWS_ENDPOINT_URL_DYNAMODB", server.URL)
	stack := localtest.New(t)

	db.Inject(awstest.Throttle("PutItem").Once())
	db.Inject(awstest.DropResponse("PutItem").Once()) // The write is applied, but the worker sees an error.
	stack.Send(m, m)
	stack.Run(cfg)

	const claimCompletionAndFaults = 4
	if writes := db.CallCount("PutItem"); runs.Load() != 1 || writes < claimCompletionAndFaults {
		t.Errorf("got %d runs and %d writes, want 1 and at least %d", runs.Load(), writes, claimCompletionAndFaults)
	}
}

func TestWaitTimesOutIfQueueDoesNotDrain(t *testing.T) {
	t.Parallel()
	why := failureOf(t, func(f *fatalRecorder) {
		stack := localtest.New(f)
		stack.Timeout = time.Nanosecond
		stack.Send(consumertest.Message("k", 1))
		stack.Wait()
	})
	if !strings.Contains(why, "still in the queue after 1ns") || !strings.Contains(why, "Dedupe.Lease") {
		t.Errorf("got failure %q, want a timeout that names the settings to change", why)
	}
}
