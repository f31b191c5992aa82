package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// createQueueAndTable creates resources that the run does not track.
func (h *harness) createQueueAndTable(name string) {
	h.Helper()
	_, queueErr := h.sqs.CreateQueue(h.Context(), &sqs.CreateQueueInput{QueueName: &name})
	_, tableErr := h.dynamo.CreateTable(h.Context(), createTableInput(name))
	basetest.Must(h, errors.Join(queueErr, tableErr))
}

// wantOnly checks that a queue and a table exist for each name, and that there are no others.
func (h *harness) wantOnly(names ...string) {
	h.Helper()
	for _, name := range names {
		_, queueErr := h.sqs.GetQueueUrl(h.Context(), &sqs.GetQueueUrlInput{QueueName: &name})
		_, tableErr := h.dynamo.DescribeTable(h.Context(), &dynamodb.DescribeTableInput{TableName: &name})
		if err := errors.Join(queueErr, tableErr); err != nil {
			h.Errorf("got %v, want the queue and the table %s to exist", err, name)
		}
	}
	basetest.WantEqual(h, "remaining queues and tables", h.leftovers(), 2*len(names))
}

// untrackedSuite returns a checklist with one library check, which creates a queue and a table as a child process
// would, and then calls more.
func (h *harness) untrackedSuite(more func(w *awsEnv) error) checklist {
	return checklist{library: []libraryCheck{{"the suite", func(_ context.Context, w *awsEnv) error {
		h.createQueueAndTable(w.prefix + "untracked")
		return more(w)
	}}}}
}

// breakSQS sends the harness's later SQS calls through b.
func (h *harness) breakSQS(b breaker) {
	b.base = h.server.Client()
	h.sqs = sqs.New(h.sqs.Options(), func(o *sqs.Options) { o.HTTPClient = &b })
}

func TestCleanupDeletesOnlyThisRunsResources(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end     func(interrupt func()) error
		wantErr string
	}{
		"success":   {func(func()) error { return nil }, "<nil>"},
		"failure":   {func(func()) error { return errors.New("exit status 1") }, "the suite failed"},
		"panic":     {func(func()) error { panic("a nil response") }, "the suite failed"},
		"interrupt": {func(interrupt func()) error { interrupt(); return context.Canceled }, "interrupted"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(h *harness) {
				unrelated := []string{"payments", h.env().prefix + "another-run", "users"}
				for _, name := range unrelated {
					h.createQueueAndTable(name)
				}
				h.breakSQS(omit("ListQueues", "QueueNamePrefix"))
				ctx, interrupt := context.WithCancel(h.Context())
				defer interrupt()
				out, err := h.verify(ctx, h.untrackedSuite(func(*awsEnv) error { return c.end(interrupt) }))
				if !strings.Contains(fmt.Sprint(err), c.wantErr) {
					h.Errorf("got %v, want %s; output:\n%s", err, c.wantErr, out)
				}
				h.wantOnly(unrelated...)
			})
		})
	}
}

func TestCleanupDeletesHundredsOfResourcesOnSlowConnection(t *testing.T) {
	basetest.SkipUnlessLong(t)
	bubble(t, func(h *harness) {
		_, err := h.verify(h.Context(), h.untrackedSuite(func(w *awsEnv) error {
			for range 400 {
				h.createQueueAndTable(w.uniqueName())
			}
			h.server.Inject(awstest.Delay("", time.Second, 0))
			return nil
		}))
		basetest.Must(h, err)
		h.wantOnly()
	})
}

func TestCleanupFindsQueueThatIsListedLate(t *testing.T) {
	bubble(t, func(h *harness) {
		listedAt := time.Now().Add(55 * time.Second)
		h.breakSQS(onSuccess("ListQueues", func(out object) {
			if time.Now().Before(listedAt) {
				clear(out)
			}
		}))
		_, err := h.verify(h.Context(), h.untrackedSuite(func(*awsEnv) error { return nil }))
		basetest.Must(h, err)
		time.Sleep(time.Until(listedAt))
		h.wantOnly()
	})
}

// AWS may still execute a request after the interrupt has canceled it.
func TestCleanupDeletesResourcesThatAppearAfterInterrupt(t *testing.T) {
	bubble(t, func(h *harness) {
		ctx, interrupt := context.WithCancel(h.Context())
		defer interrupt()
		_, _ = h.verify(ctx, checklist{facts: []awsFact{queueFact(func(_ context.Context, w *awsEnv) error {
			name := w.uniqueName()
			w.trackQueue(name)
			w.trackTable(name)
			time.AfterFunc(55*time.Second, func() { h.createQueueAndTable(name) })
			interrupt()
			return nil
		})}})
		time.Sleep(time.Minute)
		h.wantOnly()
	})
}

// The user may be able to renew expired credentials, or may lose patience and abort the cleanup.
func TestResultsAndCleanupErrorsArePrintedBeforeCleanupEnds(t *testing.T) {
	bubble(t, func(h *harness) {
		time.AfterFunc(time.Minute,
			h.server.Inject(awstest.FailBefore("DeleteQueue", http.StatusForbidden, "AccessDenied")))
		out, err := h.verify(h.Context(), h.untrackedSuite(func(*awsEnv) error { return nil }))
		basetest.Must(h, err)
		if before, _, found := strings.Cut(out, "AccessDenied"); !found || !strings.Contains(before, "1 passed") {
			h.Errorf("got the output %q, want the results and then the cleanup's error", out)
		}
	})
}

func TestCleanupRetriesRejectedAndStalledDeletions(t *testing.T) {
	bubble(t, func(h *harness) {
		stillCreating := awstest.FailBefore("DeleteTable", http.StatusBadRequest, "ResourceInUseException")
		time.AfterFunc(2*time.Minute, h.server.Inject(stillCreating))
		h.server.Inject(awstest.Delay("DeleteQueue", time.Hour, 0).Once())
		_, err := h.verify(h.Context(), h.untrackedSuite(func(*awsEnv) error { return nil }))
		basetest.Must(h, err)
		h.wantOnly()
	})
}

func TestCleanupReportsUntrackedResourcesThatMayRemain(t *testing.T) {
	t.Parallel()
	for call, want := range map[string]string{
		"DeleteQueue": "queue PREFIXuntracked", "ListQueues": "PREFIX\ncannot list the remaining queues",
		"DeleteTable": "table PREFIXuntracked", "ListTables": "PREFIX\ncannot list the remaining tables",
	} {
		t.Run(call, func(t *testing.T) {
			bubble(t, func(h *harness) {
				_, err := h.verify(h.Context(), h.untrackedSuite(func(w *awsEnv) error {
					want = strings.ReplaceAll(want, "PREFIX", w.prefix)
					h.server.Inject(awstest.FailBefore(call, http.StatusForbidden, "AccessDenied"))
					return nil
				}))
				if err == nil || !strings.Contains(err.Error(), want) {
					h.Errorf("got %v, want an error with %q", err, want)
				}
			})
		})
	}
}

func TestPrefixIsPrintedBeforeAnythingIsCreated(t *testing.T) {
	bubble(t, func(h *harness) {
		var out bytes.Buffer
		var printed, prefix string
		h.server.Inject(awstest.Fault{
			Operation: "CreateTable", Times: 1, Before: func(context.Context, awstest.Call) { printed = out.String() },
		})
		checks := h.untrackedSuite(func(w *awsEnv) error {
			prefix = w.prefix
			return nil
		})
		basetest.Must(h, runChecksAndCleanUp(h.Context(), options{prefix: "test-"}, checks, h.sqs, h.dynamo, &out))
		if !strings.Contains(printed, prefix) {
			h.Errorf("got the output %q before the first table was created, want the prefix %s", printed, prefix)
		}
	})
}
