package provider_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// These constants map each step outcome to the resulting state of a single-step operation.
const (
	paid       = store.StateCompleted
	declined   = store.StateFailed
	notStarted = store.StateRetryable
	inDoubt    = store.StateUnknown
)

func inStep(t *testing.T, effect func(ctx context.Context) error) engine.RunResult {
	t.Helper()
	client := dedupetest.NewClient(t, dedupetest.NewMapStore(), dedupe.AtMostOnce(), dedupe.Config{})
	return dedupetest.ClaimAndRunHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
		_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
			return "id", effect(ctx)
		})
		return err
	})
}

// traceResponse calls the trace hooks in ctx as net/http would for one request that gets a response.
func traceResponse(ctx context.Context) {
	trace := httptrace.ContextClientTrace(ctx)
	trace.GetConn("")
	trace.GotConn(httptrace.GotConnInfo{})
	trace.GotFirstResponseByte()
}

func TestStatusCodeDeterminesOutcome(t *testing.T) {
	t.Parallel()
	classifications := map[int]provider.Classification{
		404: dedupe.Permanent, 503: dedupe.Unavailable, 400: provider.Inconclusive,
	}
	own := provider.Classifier(func(r provider.Response) provider.Classification { return classifications[r.Status] })
	for _, c := range []struct {
		classifier provider.Classifier
		statuses   []int
		want       store.State
	}{
		{nil, []int{200, 201, 204}, paid},
		{nil, []int{400, 402, 422}, declined},
		{nil, []int{401, 429}, notStarted},
		{nil, []int{303, 403, 404, 408, 409, 500, 502, 503, 504}, inDoubt},
		{own, []int{402, 404}, declined},
		{own, []int{429, 503}, notStarted},
		{own, []int{400, 500}, inDoubt},
	} {
		for _, status := range c.statuses {
			r := inStep(t, func(ctx context.Context) error {
				traceResponse(ctx)
				return c.classifier.Error(ctx, &http.Response{StatusCode: status}, nil)
			})
			if r.State != c.want || r.Unavailable != (c.want == notStarted) {
				t.Errorf("%d: got %v and unavailable %t, want %v", status, r.State, r.Unavailable, c.want)
			}
		}
	}
}

func TestStatusErrorWrapsSDKError(t *testing.T) {
	t.Parallel()
	sdk := errors.New("the SDK's own error")
	for status, want := range map[int]store.State{0: inDoubt, 200: inDoubt, 402: declined, 429: notStarted} {
		var err error
		r := inStep(t, func(ctx context.Context) error {
			traceResponse(ctx)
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

func TestErrorOutsideStepIsNotMarkedRetryable(t *testing.T) {
	t.Parallel()
	for _, status := range []int{0, 429} {
		if err := provider.StatusError(t.Context(), status, nil, errors.New("no")); engine.IsMarkedRetryable(err) {
			t.Errorf("%d: got an error marked as retryable, want an unmarked one", status)
		}
	}
}

func TestRetryAfterHeaderSetsRetryDelay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		header string
		want   store.State
		delay  time.Duration
	}{
		{429, "120", notStarted, 2 * time.Minute},
		{429, "Thu, 01 Jan 2026 12:05:00 GMT", notStarted, 5 * time.Minute},
		{429, "Thu, 01 Jan 2026 11:00:00 GMT", notStarted, 0},
		{429, "soon", notStarted, 0},
		{503, "7", inDoubt, 7 * time.Second},
		{400, "7", inDoubt, 7 * time.Second},
		{202, "7", paid, 0},
	} {
		r := inStep(t, func(ctx context.Context) error {
			traceResponse(ctx)
			header := http.Header{"Retry-After": {c.header}, "Date": {"Thu, 01 Jan 2026 12:00:00 GMT"}}
			return provider.StatusError(ctx, c.status, header, nil)
		})
		if r.State != c.want || r.RetryAfter != c.delay {
			t.Errorf("%d with %q: got %v and %v, want %v and %v",
				c.status, c.header, r.State, r.RetryAfter, c.want, c.delay)
		}
	}
}

// stateAfter returns the state of an operation whose only step makes one request and receives resp.
func stateAfter(t *testing.T, classifier provider.Classifier, resp *http.Response) store.State {
	t.Helper()
	return inStep(t, func(ctx context.Context) error {
		traceResponse(ctx)
		return classifier.Error(ctx, resp, nil)
	}).State
}

func always(classification provider.Classification) provider.Classifier {
	return func(provider.Response) provider.Classification { return classification }
}

func TestClassifierUsesBodyToDisambiguateStatus(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		body   string
		want   store.State
	}{
		{403, `{"code":"CAPTURE_NOT_ALLOWED"}`, declined},
		{403, `<html>Forbidden</html>`, inDoubt},
		{400, `{"code":"KEY_REUSED"}`, inDoubt},
		{400, `{"code":"BAD_IBAN"}`, declined},
		{200, `{"code":"REFUSED"}`, declined},
		{200, `{"code":"KEY_REUSED"}`, inDoubt},
		{200, `{"id":"c_1"}`, paid},
	} {
		resp := &http.Response{StatusCode: c.status, Body: io.NopCloser(strings.NewReader(c.body))}
		if got := stateAfter(t, classifyBank, resp); got != c.want {
			t.Errorf("%d %s: got %v, want %v", c.status, c.body, got, c.want)
		}
		if left, err := io.ReadAll(resp.Body); string(left) != c.body || err != nil {
			t.Errorf("reading the body after classification: got %q and %v, want %q", left, err, c.body)
		}
	}
}

func TestClassifierReceivesHeaderAndSDKError(t *testing.T) {
	t.Parallel()
	sdk := errors.New("the order was canceled")
	classifier := provider.Classifier(func(r provider.Response) provider.Classification {
		if errors.Is(r.Err, sdk) && r.Header.Get("Final") != "" {
			return dedupe.Permanent
		}
		return nil
	})
	// Without a response, no classifier is called.
	for status, want := range map[int]store.State{403: declined, 0: inDoubt} {
		r := inStep(t, func(ctx context.Context) error {
			traceResponse(ctx)
			return classifier.StatusError(ctx, status, http.Header{"Final": {"1"}}, sdk)
		})
		if r.State != want {
			t.Errorf("%d: got %v, want %v", status, r.State, want)
		}
	}
}

// The unread part of the body could contain a code that means "already paid" or "declined".
func TestUnreadableOrOversizedBodyIsInconclusive(t *testing.T) {
	t.Parallel()
	for _, status := range []int{200, 400, 429} {
		broken, huge := iotest.ErrReader(errors.New("cut")), strings.NewReader(strings.Repeat("x", 2<<20))
		for _, body := range []io.Reader{broken, huge} {
			resp := &http.Response{StatusCode: status, Body: io.NopCloser(body)}
			if got := stateAfter(t, always(nil), resp); got != inDoubt {
				t.Errorf("%d: got %v, want unknown", status, got)
			}
		}
	}
}

func TestClassificationCannotTurnErrorIntoSuccess(t *testing.T) {
	t.Parallel()
	classifier := always(func(error) error { return nil })
	if got := stateAfter(t, classifier, &http.Response{StatusCode: http.StatusConflict}); got != inDoubt {
		t.Errorf("got %v, want unknown", got)
	}
}

func TestRejectionIsNotFinalIfAHeaderAsksForARetry(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Stripe-Should-Retry", "X-Should-Retry", "Transient-Error"} {
		for value, want := range map[string]store.State{"true": inDoubt, "false": declined} {
			resp := &http.Response{StatusCode: http.StatusUnprocessableEntity, Header: http.Header{name: {value}}}
			if got := stateAfter(t, nil, resp); got != want {
				t.Errorf("%s: %s: got %v, want %v", name, value, got, want)
			}
		}
	}
}

// Clients generated by OpenAPI Generator read the body, restore it, and return both the response and an error.
func TestClassifierReceivesBodyAlongWithSDKError(t *testing.T) {
	t.Parallel()
	sdk := errors.New("400 Bad Request")
	for name, c := range map[string]struct {
		body io.Reader
		want store.State
	}{
		"already paid": {strings.NewReader(`{"code":"KEY_REUSED"}`), inDoubt},
		"declined":     {strings.NewReader(`{"code":"BAD_IBAN"}`), declined},
		"closed":       {iotest.ErrReader(http.ErrBodyReadAfterClose), inDoubt},
	} {
		r := inStep(t, func(ctx context.Context) error {
			traceResponse(ctx)
			resp := &http.Response{StatusCode: http.StatusBadRequest, Body: io.NopCloser(c.body)}
			return provider.Classifier(classifyBank).Error(ctx, resp, sdk)
		})
		if r.State != c.want || c.want == inDoubt && !errors.Is(r.HandlerErr, sdk) {
			t.Errorf("%s: got %v and %v, want %v and the SDK's error", name, r.State, r.HandlerErr, c.want)
		}
	}
}

// stateAfterCall is like stateAfter but uses a real HTTP server. The before hook sees the response ahead of the
// classifier.
func stateAfterCall(t *testing.T, bank http.HandlerFunc, before func(*http.Response)) store.State {
	t.Helper()
	server := httptest.NewServer(bank)
	defer server.Close()
	return inStep(t, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		if err != nil {
			return err
		}
		req.Header.Set("Accept-Encoding", "gzip, br") // This disables net/http's automatic decompression.
		resp, err := server.Client().Do(req)
		if err != nil {
			t.Error(err)
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		before(resp)
		return provider.Classifier(classifyBank).Error(ctx, resp, nil)
	}).State
}

func TestAlreadyConsumedBodyIsInconclusive(t *testing.T) {
	t.Parallel()
	for status, code := range map[int]string{400: "KEY_REUSED", 200: "REFUSED"} {
		for _, chunked := range []bool{false, true} {
			bank := func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(status)
				if chunked {
					_ = http.NewResponseController(w).Flush()
				}
				_, _ = io.WriteString(w, `{"code":"`+code+`"}`)
			}
			read := func(resp *http.Response) { _, _ = io.Copy(io.Discard, resp.Body) }
			if got := stateAfterCall(t, bank, read); got != inDoubt {
				t.Errorf("%d, chunked %t: got %v, want unknown", status, chunked, got)
			}
		}
	}
}

func TestEmptyBodyIsClassifiedByItsStatus(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]store.State{200: paid, 204: paid, 402: declined} {
		bank := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
		if got := stateAfterCall(t, bank, func(*http.Response) {}); got != want {
			t.Errorf("%d: got %v, want %v", status, got, want)
		}
	}
}

func TestCompressedBodyIsDecodedOrTreatedAsInconclusive(t *testing.T) {
	t.Parallel()
	zipped := func(text string) []byte {
		var out bytes.Buffer
		zip := gzip.NewWriter(&out)
		_, _ = io.WriteString(zip, text)
		_ = zip.Close()
		return out.Bytes()
	}
	for i, c := range []struct {
		coding string
		status int
		body   []byte
		want   store.State
	}{
		{"gzip", 400, zipped(`{"code":"KEY_REUSED"}`), inDoubt},
		{"gzip", 200, zipped(`{"code":"REFUSED"}`), declined},
		{"gzip", 200, zipped(`{"id":"c_1"}`), paid},
		{"gzip", 400, zipped(strings.Repeat("x", 2<<20)), inDoubt},
		{"gzip", 400, []byte("damaged"), inDoubt},
		{"gzip", 200, nil, paid},
		{"br", 400, []byte("\x0b\x0a\x80"), inDoubt},
		{"UTF-8", 200, []byte(`{"id":"c_1"}`), paid}, // Some servers put the charset in Content-Encoding.
	} {
		bank := func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", c.coding)
			w.WriteHeader(c.status)
			_, _ = w.Write(c.body)
		}
		if got := stateAfterCall(t, bank, func(*http.Response) {}); got != c.want {
			t.Errorf("case %d: got %v, want %v", i, got, c.want)
		}
	}
}

// The error must not recommend StatusError, which does not pass the body to the classifier. The classifier would miss
// KEY_REUSED, and a successful payment would be recorded as declined.
func TestEmptyChunkedBodyErrorAdvisesKeepingClassifier(t *testing.T) {
	t.Parallel()
	resp := &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: http.NoBody}
	err := provider.Classifier(classifyBank).Error(t.Context(), resp, nil)
	if err == nil || strings.Contains(err.Error(), "StatusError") ||
		!strings.Contains(err.Error(), "keep using the classifier") {
		t.Fatalf("got %v, want advice to keep using the classifier for statuses that have a body", err)
	}
	text, _, _ := strings.Cut(err.Error(), " (inconclusive because") // This suffix appears only outside a step.
	if len(text) > rules.MaxReasonBytes || !strings.Contains(text, "Content-Length") {
		t.Errorf("got %v, want an error that mentions Content-Length and fits in a record's reason", err)
	}
}

func TestClassifierDistinguishesMissingBodyFromEmptyBody(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		resp http.Response
		want store.State
	}{
		// HTTP/2 reports no length if the headers arrive before the end of the stream.
		"no content":   {http.Response{StatusCode: http.StatusNoContent, ContentLength: -1, Body: http.NoBody}, paid},
		"body removed": {http.Response{StatusCode: http.StatusBadRequest, ContentLength: 21}, inDoubt},
	} {
		if got := stateAfter(t, classifyBank, &c.resp); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
