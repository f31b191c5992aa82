package awstest_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddbtypes "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// withoutRetries disables SDK retries so that the test sees every response.
func (h *harness) withoutRetries() {
	h.cfg.Retryer = func() aws.Retryer { return aws.NopRetryer{} }
	h.sqs, h.dynamo = sqs.NewFromConfig(h.cfg), dynamodb.NewFromConfig(h.cfg)
}

func TestFailBeforeDoesNotApplyCall(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.withoutRetries()
	h.table("tbl")
	h.server.Inject(awstest.FailBefore("PutItem", 500, "InternalServerError").Once())
	wantErrType[*ddbtypes.InternalServerError](t, h.put(t.Context(), "tbl", "k"))
	if h.has("tbl", "k", true) {
		t.Error("the item was written")
	}
	h.must(h.put(t.Context(), "tbl", "k"))

	q := h.queue("q")
	h.server.Inject(awstest.FailBefore("SendMessage", 400, "QueueDoesNotExist").Once())
	_, err := h.trySend(q, "m")
	wantErrType[*types.QueueDoesNotExist](t, err)
	h.server.Inject(awstest.FailBefore("SendMessage", http.StatusForbidden, "AccessDeniedException").Once())
	_, err = h.trySend(q, "m")
	wantErrCode(t, err, "AccessDeniedException", "injected")
	h.wantCounts(q, "0/0/0")
}

func TestFailAfterAppliesCall(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.withoutRetries()
	h.table("tbl")
	h.server.Inject(awstest.FailAfter("PutItem", 500, "InternalServerError").Once())
	wantErrType[*ddbtypes.InternalServerError](t, h.put(t.Context(), "tbl", "k"))
	if !h.has("tbl", "k", true) {
		t.Error("the item was not written")
	}
}

func TestFaultIncludesErrorFields(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.table("tbl")
	h.server.Inject(awstest.FailBefore("PutItem", 400,
		"ConditionalCheckFailedException").WithErrorFields(map[string]any{
		"Item": map[string]any{"pk": map[string]any{"S": "holder"}},
	}))
	e, ok := errors.AsType[*ddbtypes.ConditionalCheckFailedException](h.put(t.Context(), "tbl", "k"))
	if !ok || e.Item["pk"].(*ddbtypes.AttributeValueMemberS).Value != "holder" {
		t.Errorf("got %v, want a failed condition with the item", e)
	}
}

// eachTransport runs f once with the in-memory transport and once over a socket, with SDK retries disabled.
func eachTransport(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	t.Parallel()
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		h := newHarness(t)
		h.withoutRetries()
		f(t, h)
	})
	t.Run("socket", func(t *testing.T) {
		t.Parallel()
		h := newSocketHarness(t)
		h.withoutRetries()
		f(t, h)
	})
}

func TestDropResponseAppliesAndBreaksTheConnection(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *harness) {
		t.Helper()
		h.table("tbl")
		h.server.Inject(awstest.DropResponse("PutItem").Once())
		wantConnError(t, h.put(t.Context(), "tbl", "k"))
		if !h.has("tbl", "k", true) {
			t.Error("the item was not written")
		}
		q := h.queue("q")
		h.send(q, "m")
		h.server.Inject(awstest.DropResponse("ReceiveMessage").Once())
		_, err := h.tryReceive(t.Context(), q)
		wantConnError(t, err)
		h.wantCounts(q, "0/1/0") // The message is in flight although the client never got it.
		h.must(h.put(t.Context(), "tbl", "k2"))
	})
}

func TestDropRequestDoesNotApplyCall(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *harness) {
		t.Helper()
		h.table("tbl")
		h.server.Inject(awstest.DropRequest("PutItem").Once())
		wantConnError(t, h.put(t.Context(), "tbl", "k"))
		if h.has("tbl", "k", true) {
			t.Error("the item was written")
		}
	})
}

// wantConnError checks that err is a connection error that the SDK would retry, rather than an API error.
func wantConnError(t *testing.T, err error) {
	t.Helper()
	if err == nil {
		t.Error("got a response, want a broken connection")
		return
	}
	if strings.Contains(err.Error(), "api error") || !retry.NewStandard().IsErrorRetryable(err) {
		t.Errorf("got %v, want a broken connection that the SDK considers retryable", err)
	}
}

func TestThrottleReturnsServiceSpecificError(t *testing.T) {
	bubble(t, func(h *harness) {
		h.table("tbl")
		q := h.queue("q")
		remove := h.server.Inject(awstest.Throttle(""))
		err := h.put(h.Context(), "tbl", "k")
		wantErrType[*ddbtypes.ProvisionedThroughputExceededException](h.T, err)
		_, sendErr := h.trySend(q, "m")
		wantErrCode(h.T, sendErr, "ThrottlingException", "")
		for _, err := range []error{err, sendErr} {
			if !retry.NewStandard().IsErrorRetryable(err) {
				h.Errorf("the SDK does not retry %v", err)
			}
		}
		if n := h.server.CallCount("PutItem"); n < 3 {
			h.Errorf("got %d attempts, want at least 3", n)
		}
		remove()
		once := h.server.Inject(awstest.Throttle("PutItem").Once())
		defer once()
		h.must(h.put(h.Context(), "tbl", "k"))
	})
}

func TestDelayWaitsBeforeAndAfter(t *testing.T) {
	bubble(t, func(h *harness) {
		h.table("tbl")
		h.server.Inject(awstest.Delay("PutItem", 3*time.Second, 4*time.Second).Once())
		start := time.Now()
		done := make(chan error, 1)
		go func() { done <- h.put(h.Context(), "tbl", "k") }()
		time.Sleep(3*time.Second - time.Millisecond)
		before := h.has("tbl", "k", true)
		time.Sleep(2 * time.Millisecond)
		if after := h.has("tbl", "k", true); before || !after {
			h.Errorf("written before 3s: %v, after: %v, want only after", before, after)
		}
		if err := <-done; err != nil || time.Since(start) != 7*time.Second {
			h.Errorf("got %v after %v, want a response after 7s", err, time.Since(start))
		}
	})
}

func TestClientTimeoutInterruptsDelay(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before, after time.Duration
		applied       bool
	}{
		"before the call is applied": {time.Minute, 0, false},
		"after the call is applied":  {0, time.Minute, true},
		"during the second delay":    {time.Second, time.Minute, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(h *harness) {
				h.table("tbl")
				h.server.Inject(awstest.Delay("PutItem", c.before, c.after))
				ctx, cancel := context.WithTimeout(h.Context(), 10*time.Second)
				defer cancel()
				start := time.Now()
				if err := h.put(ctx, "tbl", "k"); !errors.Is(err, context.DeadlineExceeded) {
					h.Errorf("got %v, want the context's error", err)
				}
				if took := time.Since(start); took != 10*time.Second {
					h.Errorf("returned after %v, want 10s", took)
				}
				time.Sleep(time.Hour)
				if got := h.has("tbl", "k", true); got != c.applied {
					h.Errorf("applied %v, want %v", got, c.applied)
				}
			})
		})
	}
}

func TestHooksRunAroundACall(t *testing.T) {
	bubble(t, func(h *harness) {
		h.table("tbl")
		var seen []bool
		// A hook may call the server.
		look := func(context.Context, awstest.Call) { seen = append(seen, h.has("tbl", "k", true)) }
		h.server.Inject(awstest.Fault{Operation: "PutItem", Before: look, After: look})
		h.must(h.put(h.Context(), "tbl", "k"))
		if len(seen) != 2 || seen[0] || !seen[1] {
			h.Errorf("item existed in the Before and After hooks: got %v, want [false true]", seen)
		}
		ctx, cancel := context.WithCancel(h.Context())
		h.server.Inject(awstest.Fault{
			Operation: "DeleteItem", Before: func(context.Context, awstest.Call) { cancel() },
		})
		_, err := h.dynamo.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: aws.String("tbl"), Key: item("k")})
		if !errors.Is(err, context.Canceled) || !h.has("tbl", "k", true) {
			h.Errorf("got %v, want context.Canceled and the item not deleted", err)
		}
	})
}

func TestFailEntries(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	h.server.Inject(awstest.FailEntries("SendMessageBatch", false, 1, 3).Once())
	out, err := h.sendBatch(q, entries(4)...)
	h.must(err)
	if got, want := failures(out.Failed), "1:InternalError:false 3:InternalError:false"; got != want {
		t.Errorf("got failures %s, want %s", got, want)
	}
	if len(out.Successful) != 2 || *out.Successful[0].Id != "0" || *out.Successful[1].Id != "2" {
		t.Errorf("got successes %v, want 0 and 2", out.Successful)
	}
	h.wantBodies(h.receive(q), "0", "2")

	// First fail a batch's only entry with a sender fault, then combine an injected failure with an invalid entry.
	h.server.Inject(awstest.FailEntries("SendMessageBatch", true, 0).Once())
	out, err = h.sendBatch(q, entry("a", "1"))
	h.must(err)
	if got, want := failures(out.Failed), "a:InvalidParameterValue:true"; got != want || len(out.Successful) != 0 {
		t.Errorf("got failures %s, successes %v, want only %s", got, out.Successful, want)
	}
	h.server.Inject(awstest.FailEntries("SendMessageBatch", false, 0).Once())
	out, err = h.sendBatch(q, entry("a", "1"), entry("b", "\x01"), entry("c", "3"))
	h.must(err)
	got := failures(out.Failed)
	if !strings.Contains(got, "a:InternalError:false") ||
		!strings.Contains(got, "b:InvalidMessageContents:true") || len(out.Failed) != 2 {
		t.Errorf("got failures %s, want entries a and b to fail", got)
	}
	h.wantBodies(h.receive(q), "3")
}

// A fault that cannot apply to a call must return an error. Otherwise a test that relies on it would pass vacuously.
func TestFailEntriesNeedsABatch(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	h.server.Inject(awstest.FailEntries("SendMessage", false, 0))
	_, err := h.trySend(q, "m")
	wantErrCode(t, err, "InvalidFault", "SendMessage")
	h.wantCounts(q, "0/0/0")
}

func TestFaultsFireInInjectionOrder(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.withoutRetries()
	h.table("tbl")
	inject := func(code string, times int) func() {
		f := awstest.FailBefore("PutItem", 400, code)
		f.Times = times
		return h.server.Inject(f)
	}
	inject("First", 2)
	remove := inject("Second", 0)
	inject("Third", 1)
	for _, want := range []string{"First", "First", "Second", "Second"} {
		wantErrCode(t, h.put(t.Context(), "tbl", "k"), want, "")
	}
	remove()
	remove() // A second call is a no-op.
	wantErrCode(t, h.put(t.Context(), "tbl", "k"), "Third", "")
	h.must(h.put(t.Context(), "tbl", "k"))
}

func TestFaultFiresOnlyOnMatchingCalls(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.withoutRetries()
	h.table("tbl")
	f := awstest.FailBefore("PutItem", 400, "Injected").Once()
	var asked []string
	f.Match = func(c awstest.Call) bool {
		asked = append(asked, c.Service+" "+c.Operation)
		return strings.Contains(string(c.Body), `"bad"`)
	}
	h.server.Inject(f)
	h.must(h.put(t.Context(), "tbl", "good")) // A call that does not match does not consume the fault.
	if h.has("tbl", "bad", true) {
		t.Error("the item exists before it was written")
	}
	wantErrCode(t, h.put(t.Context(), "tbl", "bad"), "Injected", "")
	h.must(h.put(t.Context(), "tbl", "bad"))
	if got, want := strings.Join(asked, ", "), "dynamodb PutItem, dynamodb PutItem"; got != want {
		t.Errorf("Match was called for %s, want %s", got, want)
	}
}

// A Match function can remove its own fault and inject another, which takes effect on the next call.
func TestMatchFuncCanRemoveAndInjectFaults(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.withoutRetries()
	h.table("tbl")
	var remove func()
	f := awstest.FailBefore("PutItem", 400, "First")
	f.Match = func(awstest.Call) bool {
		remove()
		h.server.Inject(awstest.FailBefore("PutItem", 400, "Second"))
		return true
	}
	remove = h.server.Inject(f)
	h.must(h.put(t.Context(), "tbl", "k")) // The first fault is removed before it can fire.
	wantErrCode(t, h.put(t.Context(), "tbl", "k"), "Second", "")
}

func TestFaultRespectsTimesLimitUnderConcurrency(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.withoutRetries()
	h.table("tbl")
	f := awstest.FailBefore("PutItem", 400, "Injected")
	f.Times = 10
	matched := 0 // Match functions run one at a time
	f.Match = func(awstest.Call) bool { matched++; return true }
	h.server.Inject(f)
	var failed atomic.Int32
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 20 {
				if h.put(t.Context(), "tbl", "k") != nil {
					failed.Add(1)
				}
				h.server.Inject(awstest.FailBefore("None", 400, "X"))()
			}
		})
	}
	wg.Wait()
	if failed.Load() != 10 || matched != 10 {
		t.Errorf("got %d failures and %d matches, want 10 of each", failed.Load(), matched)
	}
}
