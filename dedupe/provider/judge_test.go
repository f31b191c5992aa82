package provider_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

// stateAfter returns what one answered request makes of an operation.
func stateAfter(t *testing.T, judge provider.Judge, resp *http.Response) store.State {
	t.Helper()
	return inStep(t, func(ctx context.Context) error {
		answered(ctx)
		return judge.Error(ctx, resp, nil)
	}).State
}

func always(mark provider.Mark) provider.Judge {
	return func(provider.Response) provider.Mark { return mark }
}

func TestJudgeTellsTheMeaningsOfAStatusApartByTheBody(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		body   string
		want   store.State
	}{
		{403, `{"code":"CAPTURE_NOT_ALLOWED"}`, declined},
		{403, `<html>Forbidden</html>`, notBegun},
		{400, `{"code":"KEY_REUSED"}`, inDoubt},
		{400, `{"code":"BAD_IBAN"}`, declined},
		{200, `{"code":"REFUSED"}`, declined},
		{200, `{"code":"KEY_REUSED"}`, inDoubt},
		{200, `{"id":"c_1"}`, paid},
	} {
		resp := &http.Response{StatusCode: c.status, Body: io.NopCloser(strings.NewReader(c.body))}
		if got := stateAfter(t, judgeBank, resp); got != c.want {
			t.Errorf("%d %s: got %v, want %v", c.status, c.body, got, c.want)
		}
		if left, err := io.ReadAll(resp.Body); string(left) != c.body || err != nil {
			t.Errorf("got %q and %v from the judged body, want %q", left, err, c.body)
		}
	}
}

func TestJudgeSeesTheHeaderAndTheErrorOfAnSDK(t *testing.T) {
	t.Parallel()
	sdk := errors.New("the order was cancelled")
	judge := provider.Judge(func(r provider.Response) provider.Mark {
		if errors.Is(r.Err, sdk) && r.Header.Get("Final") != "" {
			return dedupe.Permanent
		}
		return nil
	})
	for status, want := range map[int]store.State{403: declined, 0: inDoubt} { // Without an answer, nobody is asked.
		r := inStep(t, func(ctx context.Context) error {
			answered(ctx)
			return judge.StatusError(ctx, status, http.Header{"Final": {"1"}}, sdk)
		})
		if r.State != want {
			t.Errorf("%d: got %v, want %v", status, r.State, want)
		}
	}
}

// The missing part may hold the code that says "paid before", or "refused".
func TestBodyThatCannotBeJudgedProvesNothing(t *testing.T) {
	t.Parallel()
	for _, status := range []int{200, 400, 429} {
		broken, huge := iotest.ErrReader(errors.New("cut")), strings.NewReader(strings.Repeat("x", 2<<20))
		for _, body := range []io.Reader{broken, huge} {
			resp := &http.Response{StatusCode: status, Body: io.NopCloser(body)}
			if got := stateAfter(t, always(nil), resp); got != inDoubt {
				t.Errorf("%d: got %v, want a doubt", status, got)
			}
		}
	}
}

func TestMarkCannotTurnAnErrorIntoASuccess(t *testing.T) {
	t.Parallel()
	judge := always(func(error) error { return nil })
	if got := stateAfter(t, judge, &http.Response{StatusCode: http.StatusConflict}); got != inDoubt {
		t.Errorf("got %v, want a doubt", got)
	}
}

func TestRefusalIsNotFinalIfAHeaderAsksForARetry(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Stripe-Should-Retry", "Transient-Error"} {
		for value, want := range map[string]store.State{"true": inDoubt, "false": declined} {
			resp := &http.Response{StatusCode: http.StatusUnprocessableEntity, Header: http.Header{name: {value}}}
			if got := stateAfter(t, nil, resp); got != want {
				t.Errorf("%s: %s: got %v, want %v", name, value, got, want)
			}
		}
	}
}
