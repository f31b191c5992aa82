package provider_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// What a step's end makes of an operation that has no other step.
const (
	paid     = store.StateCompleted
	declined = store.StateFailed
	notBegun = store.StateRetryable
	inDoubt  = store.StateUnknown
)

func inStep(t *testing.T, effect func(ctx context.Context) error) engine.Report {
	t.Helper()
	l := ledgertest.NewLedger(t, ledgertest.NewRegister(), dedupe.AtMostOnce(), dedupe.Config{})
	return ledgertest.InHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
		_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
			return "id", effect(ctx)
		})
		return err
	})
}

// answered reports one answered request, as net/http does.
func answered(ctx context.Context) {
	trace := httptrace.ContextClientTrace(ctx)
	trace.GetConn("")
	trace.GotConn(httptrace.GotConnInfo{})
	trace.GotFirstResponseByte()
}

func TestStatuses(t *testing.T) {
	t.Parallel()
	marks := map[int]provider.Mark{404: dedupe.Permanent, 503: dedupe.Unavailable, 400: provider.InDoubt}
	own := provider.Judge(func(r provider.Response) provider.Mark { return marks[r.Status] })
	for _, c := range []struct {
		judge    provider.Judge
		statuses []int
		want     store.State
	}{
		{nil, []int{200, 201, 204}, paid},
		{nil, []int{400, 402, 422}, declined},
		{nil, []int{401, 403, 429}, notBegun},
		{nil, []int{303, 404, 408, 409, 500, 502, 503, 504}, inDoubt},
		{own, []int{402, 404}, declined},
		{own, []int{429, 503}, notBegun},
		{own, []int{400, 500}, inDoubt},
	} {
		for _, status := range c.statuses {
			r := inStep(t, func(ctx context.Context) error {
				answered(ctx)
				return c.judge.Error(ctx, &http.Response{StatusCode: status}, nil)
			})
			if r.State != c.want || r.Unavailable != (c.want == notBegun) {
				t.Errorf("%d: got %v and unavailable %t, want %v", status, r.State, r.Unavailable, c.want)
			}
		}
	}
}

func TestErrorOfAnSDKIsKept(t *testing.T) {
	t.Parallel()
	sdk := errors.New("the SDK's own error")
	for status, want := range map[int]store.State{0: inDoubt, 200: inDoubt, 402: declined, 429: notBegun} {
		var err error
		r := inStep(t, func(ctx context.Context) error {
			answered(ctx)
			err = provider.StatusError(ctx, status, nil, sdk)
			return err
		})
		if r.State != want || !errors.Is(err, sdk) {
			t.Errorf("%d: got %v and %v, want %v and the SDK's error", status, r.State, err, want)
		}
	}
	if err := provider.StatusError(t.Context(), 0, nil, nil); err != nil {
		t.Errorf("got %v for a success, want nil", err)
	}
}

func TestNothingIsKnownOutsideAStep(t *testing.T) {
	t.Parallel()
	for _, status := range []int{0, 429} {
		if err := provider.StatusError(t.Context(), status, nil, errors.New("no")); engine.AsksForRetry(err) {
			t.Errorf("%d: got a marked error, want a plain one", status)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		header string
		want   store.State
		delay  time.Duration
	}{
		{429, "120", notBegun, 2 * time.Minute},
		{429, "Thu, 01 Jan 2026 12:05:00 GMT", notBegun, 5 * time.Minute},
		{429, "Thu, 01 Jan 2026 11:00:00 GMT", notBegun, 0},
		{429, "soon", notBegun, 0},
		{503, "7", inDoubt, 7 * time.Second},
		{400, "7", inDoubt, 7 * time.Second},
		{202, "7", paid, 0},
	} {
		r := inStep(t, func(ctx context.Context) error {
			answered(ctx)
			header := http.Header{"Retry-After": {c.header}, "Date": {"Thu, 01 Jan 2026 12:00:00 GMT"}}
			return provider.StatusError(ctx, c.status, header, nil)
		})
		if r.State != c.want || r.Delay != c.delay {
			t.Errorf("%d with %q: got %v and %v, want %v and %v", c.status, c.header, r.State, r.Delay, c.want, c.delay)
		}
	}
}
