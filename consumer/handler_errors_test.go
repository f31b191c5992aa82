package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// A statusError mimics a grpc-go status error. The tests in tests/clients use the real type.
type statusError struct{ code, text string }

func (e statusError) Error() string { return e.text }

func (e statusError) GRPCStatus() statusError { return e }

func (e statusError) Code() string { return e.code }

// A codedError is an application-defined error that happens to have a Code method.
type codedError struct{ code string }

func (e codedError) Error() string { return e.code }

func (e codedError) Code() string { return e.code }

// A connectError mimics a connect-go error, including its unexported wireErr field.
type connectError struct {
	code    string
	wireErr bool
}

func (e connectError) Error() string { return e.code }

func (e connectError) Code() string { return e.code }

func (e connectError) Meta() http.Header { return nil }

// A renamedError mimics a connect-go error from a version in which the wireErr field has been renamed.
type renamedError struct{ codedError }

func (renamedError) Meta() http.Header { return nil }

// A twirpError mimics a Twirp error.
type twirpError struct{ codedError }

func (twirpError) Meta(string) string { return "" }

const brokenText = "rpc error: code = Unavailable desc = EOF"

var errOtherOperation = &engine.Error{Op: "do", Err: errors.New(brokenText)}

// wantStatusAndCalls processes a message whose first provider call fails, then checks the final status and the number
// of calls. It tests the call both as a job and as a step.
func wantStatusAndCalls(t *testing.T, fail func(context.Context) error, want consumertest.Status, wantCalls int) {
	t.Helper()
	calls := 0
	call := func(ctx context.Context, _ struct{}) error {
		if calls++; calls == 1 {
			return fail(ctx)
		}
		return nil
	}
	inStep := func(ctx context.Context, op *dedupe.Operation, v struct{}) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
			return "id", call(ctx, v)
		})
	}
	for kind, handler := range map[string]consumer.Handler{"job": consumer.Job(call), "step": consumer.JSON(inStep)} {
		calls = 0
		cfg := consumer.Config{Operation: "pay", Handler: handler, Recovery: dedupe.AtMostOnce()}
		end := consumertest.New(t).Run(cfg, consumertest.Message("p-1", struct{}{}))
		if end != want || calls != wantCalls {
			t.Errorf("%s: got %v after %d calls, want %v after %d", kind, end, calls, want, wantCalls)
		}
	}
}

func TestBrokenGRPCConnectionIsUnknownRegardlessOfWrapping(t *testing.T) {
	t.Parallel()
	broken, other := statusError{code: "Unavailable"}, errors.New("other")
	for name, err := range map[string]error{
		"Unavailable":             dedupe.Unavailable(broken),
		"NotCommitted":            dedupe.NotCommitted(broken),
		"Permanent":               dedupe.Permanent(broken),
		"RetryWithNewKey":         dedupe.RetryWithNewKey(broken),
		"two nested wrappers":     dedupe.Unavailable(dedupe.NotCommitted(broken)),
		"%w":                      fmt.Errorf("a: %w", dedupe.NotCommitted(fmt.Errorf("b: %w", broken))),
		"%v":                      dedupe.NotCommitted(errors.New("bank: rpc error: code = Unavailable desc = EOF")),
		"text after a sentinel":   dedupe.Unavailable(fmt.Errorf("%w: %s", other, brokenText)),
		"second status in text":   dedupe.Permanent(errors.New("rpc error: code = NotFound desc = no; " + brokenText)),
		"text after exempt error": dedupe.NotCommitted(fmt.Errorf("%w; %s", errOtherOperation, brokenText)),
		"Connect":                 dedupe.Unavailable(fmt.Errorf("bank: %w", connectError{"unavailable", true})),
		"Connect client error":    dedupe.Permanent(&connectError{"invalid_argument", false}),
		"Connect, unknown origin": dedupe.Permanent(renamedError{codedError{"invalid_argument"}}),
		"Twirp":                   dedupe.Unavailable(twirpError{codedError{"internal"}}),
		"Twirp as text":           dedupe.Unavailable(errors.New("bank: twirp error internal: EOF")),
		"Join inside wrapper":     dedupe.NotCommitted(errors.Join(other, broken)),
		"Join outside wrapper":    errors.Join(dedupe.Permanent(other), broken),
		"after a rejection":       dedupe.Permanent(errors.Join(statusError{code: "NotFound"}, broken)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantStatusAndCalls(t, func(context.Context) error { return err }, consumertest.Unknown, 1)
		})
	}
	t.Run("provider.Error", func(t *testing.T) {
		t.Parallel()
		wantStatusAndCalls(t, func(ctx context.Context) error {
			if trace := httptrace.ContextClientTrace(ctx); trace != nil {
				trace.GetConn("login.test:443") // An unsent HTTP request does not prove the gRPC call was unsent.
			}
			return provider.Error(ctx, nil, &url.Error{Op: "Post", Err: broken})
		}, consumertest.Unknown, 1)
	})
}

func TestNotCommittedAppliesOnlyToServerGeneratedGRPCCodes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		codes string
		want  consumertest.Status
		calls int
	}{
		{"Canceled Unknown DeadlineExceeded ResourceExhausted Unimplemented Internal", consumertest.Unknown, 1},
		{"Unavailable DataLoss OK Code(17)", consumertest.Unknown, 1},
		{"InvalidArgument NotFound AlreadyExists FailedPrecondition Aborted OutOfRange", consumertest.Completed, 2},
		{"PermissionDenied Unauthenticated", consumertest.Completed, 2},
	} {
		for code := range strings.FieldsSeq(c.codes) {
			t.Run(code, func(t *testing.T) {
				t.Parallel()
				err := dedupe.NotCommitted(statusError{code, "rpc error: code = " + code + " desc = no"})
				wantStatusAndCalls(t, func(context.Context) error { return err }, c.want, c.calls)
			})
		}
	}
}

// The client makes up these rejections from a 403, which a firewall can send after the payment.
func TestNotCommittedIsIgnoredForAnRPCRejectionFromAFirewall(t *testing.T) {
	t.Parallel()
	for name, err := range map[string]error{
		"gRPC": statusError{"PermissionDenied", "rpc error: code = PermissionDenied desc = " +
			"unexpected HTTP status code received from server: 403 (Forbidden)"},
		"Twirp": errors.New("twirp error permission_denied: Error from intermediary with HTTP status code 403"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fail := func(context.Context) error { return dedupe.NotCommitted(err) }
			wantStatusAndCalls(t, fail, consumertest.Unknown, 1)
		})
	}
}

func TestNotCommittedAppliesToErrorsThatOnlyLookAmbiguous(t *testing.T) {
	t.Parallel()
	for name, err := range map[string]error{
		"application error code":    codedError{"unavailable"},
		"non-gRPC code":             connectError{"card_expired", false},
		"Connect rejection":         &connectError{"failed_precondition", true},
		"Twirp rejection":           twirpError{codedError{"invalid_argument"}},
		"Twirp rejection as text":   errors.New("twirp error bad_route: no such method"),
		"another operation's error": fmt.Errorf("a: %w", fmt.Errorf("b: %w", errOtherOperation)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fail := func(context.Context) error { return dedupe.NotCommitted(err) }
			wantStatusAndCalls(t, fail, consumertest.Completed, 2)
		})
	}
}

func TestWrappedDeclineStaysPermanentDespiteAmbiguousStatusText(t *testing.T) {
	t.Parallel()
	handler := consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ struct{}) (string, error) {
		_, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
			return "", dedupe.Permanent(errOtherOperation)
		})
		return "", fmt.Errorf("pay: %w", err)
	})
	cfg := consumer.Config{Operation: "pay", Handler: handler, Recovery: dedupe.AtMostOnce()}
	if end := consumertest.New(t).Run(cfg, consumertest.Message("p-1", struct{}{})); end != consumertest.DeadLettered {
		t.Errorf("got %v, want %v", end, consumertest.DeadLettered)
	}
}

// canceledRequest simulates a request that is canceled after it reaches the provider. Like net/http, it returns an
// error that wraps the context's cause.
func canceledRequest(ctx context.Context) error {
	<-ctx.Done()
	return &url.Error{Op: "Post", URL: "https://bank.example", Err: context.Cause(ctx)}
}

// forEachCancellation runs test once for each way that a worker can cancel a handler's context. The test calls work to
// run a worker and trigger the cancellation.
func forEachCancellation(t *testing.T, test func(t *testing.T, h *harness, work func())) {
	t.Helper()
	for name, work := range map[string]func(*harness){
		"shutdown": func(h *harness) { h.RunWorkerFor(time.Second) },
		"handler timeout": func(h *harness) {
			h.Config.Timeout = time.Second
			h.RunWorkerFor(time.Minute)
		},
		"revoked message": func(h *harness) {
			revoked := make(chan struct{})
			h.Source = workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}
			time.AfterFunc(time.Second, func() { close(revoked) })
			h.RunWorkerFor(20 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Queue.Send(message("k", `{"amount":1}`))
				test(t, h, func() { work(h) })
			})
		})
	}
}

func TestRequestCanceledByWorkerHasUnknownOutcome(t *testing.T) {
	for name, mark := range map[string]func(error) error{
		"Unavailable":             dedupe.Unavailable,
		"joined with a rejection": func(err error) error { return errors.Join(errLocked, err) },
		"joined with a decline":   func(err error) error { return errors.Join(dedupe.Permanent(errBroken), err) },
	} {
		t.Run(name+", in a Job", func(t *testing.T) {
			forEachCancellation(t, func(_ *testing.T, h *harness, work func()) {
				h.Config.Recovery = dedupe.AtMostOnce()
				h.SetJobHandler(func(ctx context.Context, _ order) error { return mark(canceledRequest(ctx)) })
				work()
				h.WantState("k", store.StateUnknown)
			})
		})
		t.Run(name+", in a Call that gives up", func(t *testing.T) {
			forEachCancellation(t, func(t *testing.T, h *harness, work func()) {
				h.Config.Recovery = dedupe.SameKey(24 * time.Hour)
				h.SetCallHandler(func(ctx context.Context, _ string, _ order) (string, error) {
					return "", dedupe.GiveUp(mark(canceledRequest(ctx)), nil)
				})
				work()
				if rec := h.Store.PeekRecord(keyOf("k")); !rec.MayHaveUnrecordedEffect() {
					t.Errorf("got %s (%s), want an unknown outcome", rec.State, rec.Reason)
				}
			})
		})
	}
}

func TestHandlerCanMarkCancellationAsNotCommitted(t *testing.T) {
	forEachCancellation(t, func(t *testing.T, h *harness, work func()) {
		h.Config.Recovery = dedupe.AtMostOnce()
		h.SetJobHandler(func(ctx context.Context, _ order) error {
			<-ctx.Done()
			return dedupe.Unavailable(dedupe.NotCommitted(context.Cause(ctx)))
		})
		work()
		if rec := h.Store.PeekRecord(keyOf("k")); rec.State != store.StateRetryable || rec.MayHaveUnrecordedEffect() {
			t.Errorf("got %s (%s), want it retryable without an unknown outcome", rec.State, rec.Reason)
		}
	})
}

func TestRetryAfterWithoutAUnitKeepsTheBackoff(t *testing.T) {
	inBubble(t, func(_ *testing.T, h *harness) {
		h.Config.Recovery, h.Config.Backoff = dedupe.AtLeastOnce(), 10*time.Minute
		h.SetJobHandler(func(context.Context, order) error { return dedupe.RetryAfter(errors.New("busy"), 30) })
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k", 1)
	})
}
