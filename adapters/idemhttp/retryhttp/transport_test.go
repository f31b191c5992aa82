package retryhttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp/retryhttp"
)

const payment = `{"cents":100}`

// A scriptedServer is a fake server that returns its responses in order and then keeps repeating the last one. Each
// response is "reset", "hang", or a status code followed by any of "|Header: value", "|{body}" and "|cut" (a truncated
// body).
type scriptedServer struct {
	t         *testing.T
	responses []string
	times     []time.Time // when each attempt was made
	open      int         // number of response bodies not yet closed
}

func newScript(t *testing.T, responses string) *scriptedServer {
	s := &scriptedServer{t: t, responses: strings.Split(responses, " > ")}
	t.Cleanup(func() {
		if s.open != 0 {
			t.Errorf("got %d open bodies, want 0", s.open)
		}
	})
	return s
}

func (s *scriptedServer) RoundTrip(r *http.Request) (*http.Response, error) {
	if body, _ := io.ReadAll(r.Body); string(body) != payment || r.Header.Get("Idempotency-Key") != "k" {
		s.t.Errorf("got %q with %v, want the same body and key in each attempt", body, r.Header)
	}
	if r.Header.Add("Request-Id", "new"); len(r.Header["Request-Id"]) != 1 {
		s.t.Error("got the request id of an earlier attempt, want none")
	}
	parts := strings.Split(s.responses[min(len(s.times), len(s.responses)-1)], "|")
	s.times = append(s.times, time.Now())
	switch parts[0] {
	case "reset":
		return nil, io.ErrUnexpectedEOF
	case "hang":
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	body := &struct {
		io.Reader
		io.Closer
	}{http.NoBody, s}
	resp := &http.Response{Header: http.Header{}, Body: body}
	resp.StatusCode, _ = strconv.Atoi(parts[0])
	for _, part := range parts[1:] {
		switch name, value, isHeader := strings.Cut(part, ": "); {
		case isHeader:
			resp.Header.Set(name, value)
		case part == "cut":
			body.Reader = iotest.ErrReader(io.ErrUnexpectedEOF)
		default:
			body.Reader = strings.NewReader(part)
		}
	}
	s.open++
	return resp, nil
}

func (s *scriptedServer) Close() error {
	s.open--
	return nil
}

func (s *scriptedServer) post(ctx context.Context, transport retryhttp.Transport) outcome {
	transport.Base = s
	return post(ctx, &transport, "http://shop.test", "Idempotency-Key")
}

type outcome struct {
	status int // HTTP status code, or unknown if the error is ErrUnknown
	body   string
	err    error
}

const unknown = -1

// post sends the payment with the key in the given header.
func post(ctx context.Context, transport *retryhttp.Transport, url, header string) outcome {
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(payment))
	req.Header.Set(header, "k")
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if errors.Is(err, retryhttp.ErrUnknown) {
		return outcome{status: unknown, err: err}
	} else if err != nil {
		return outcome{err: err}
	}
	body, err := io.ReadAll(resp.Body)
	return outcome{resp.StatusCode, string(body), errors.Join(err, resp.Body.Close())}
}

const (
	problem  = "|Content-Type: application/problem+json|"
	replayed = "|Idempotent-Replayed: true"
)

var table = map[string]struct{ attempts, status int }{
	// Cases from the table in the guide.
	"201":                         {1, 201},
	"reset > hang > 201":          {3, 201},
	"408 > 425 > 429 > 201":       {4, 201},
	"500 > 502 > 503 > 504 > 201": {5, 201},
	"422":                         {1, 422},
	"400":                         {1, 400},
	"401":                         {1, 401},
	"403":                         {1, 403},
	"404":                         {1, 404},

	// A 409 can be either an idempotency key conflict or an application error.
	`409|{"code":"request_in_progress"} > 201`:              {2, 201},
	`409|{"code":"outcome_pending"}`:                        {6, unknown},
	`409|{"error":{"code":"idempotency_key_in_use"}} > 201`: {2, 201},
	"409|Retry-After: 1 > 201":                              {2, 201},
	`409|{"code":"sold_out"}`:                               {1, 409},
	"hang > 409 > 201":                                      {3, 201},
	"hang > 409" + replayed:                                 {2, 409},

	// Once the outcome is unknown, only a response that reports the operation's result can resolve it.
	"reset":                            {6, unknown},
	"500":                              {6, unknown},
	"524":                              {1, unknown},
	"429":                              {6, 429},
	"hang > 429":                       {6, unknown},
	"hang > 429 > 401":                 {3, unknown},
	"hang > 404":                       {2, unknown},
	"hang > 405":                       {2, unknown},
	"hang > 413":                       {2, unknown},
	"hang > 421":                       {2, unknown},
	"hang > 404" + replayed:            {2, 404},
	"hang > 402":                       {6, unknown},
	"hang > 402 > 402" + replayed:      {3, 402},
	"201|cut > 201":                    {2, 201},
	"500" + replayed:                   {1, unknown},
	`410|{"code":"older_than_window"}`: {1, unknown},

	// A 4xx on a retry may come from a gateway or be caused by the earlier attempt, so only a replayed one is
	// conclusive.
	"reset > 423|Retry-After: 2":  {6, unknown},
	"423|Retry-After: 2 > 201":    {2, 201},
	"423":                         {1, 423},
	"hang > 400":                  {6, unknown},
	"hang > 422 > 422" + replayed: {3, 422},
	"499":                         {1, unknown},
	`409|{"code":"outcome_pending"}` + replayed:  {1, unknown},
	"410|Idempotency-Problem: older_than_window": {1, unknown},

	// Explicit retry hints from the server.
	"500|Stripe-Should-Retry: false":        {1, unknown},
	"429|X-Should-Retry: false":             {1, 429},
	"201|X-Should-Retry: true":              {1, 201},
	"422|Transient-Error: true":             {6, unknown},
	"500" + problem + `{"retryable":false}`: {1, unknown},
	`402|{"retryable":true}`:                {1, 402},
	"429|Retry-After: 86400":                {1, 429},
	"503|Retry-After: 99999999999999999999": {1, unknown},

	// Redirects.
	"302|Location: /login > 200":     {1, unknown},
	"307|Location: /v2 > 201":        {2, 201},
	"hang > 307|Location: /v2 > 401": {2, unknown},

	// The key, and any credentials that Base adds, must be sent only to the original scheme and host.
	"307|Location: http://SHOP.test/v2 > 201": {2, 201},
	"307|Location: http://other.test > 200":   {1, unknown},
	"308|Location: http://shop.test:81 > 200": {1, unknown},
	"308|Location: https://shop.test > 200":   {1, unknown},
}

func TestRetryTable(t *testing.T) {
	t.Parallel()
	for responses, want := range table {
		synctest.Test(t, func(t *testing.T) {
			s := newScript(t, responses)
			got := s.post(t.Context(), retryhttp.Transport{})
			if got.status != want.status || len(s.times) != want.attempts {
				t.Errorf("%s: got %+v after %d attempts, want %+v", responses, got, len(s.times), want)
			}
		})
	}
}

func TestRetryAfter(t *testing.T) {
	t.Parallel()
	const day = "Sat, 01 Jan 2000 " // Fake time starts on this day.
	for value, want := range map[string]time.Duration{
		"30": 30 * time.Second, "-1": 0, "soon": 0,
		day + "00:00:07 GMT": 7 * time.Second,
		day + "09:00:07 GMT|Date: " + day + "09:00:00 GMT": 7 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			got := newScript(t, "429|Retry-After: "+value+" > 201").post(t.Context(), retryhttp.Transport{})
			if took := time.Since(start); got.status != 201 || took.Truncate(time.Second) != want {
				t.Errorf("%s: got %+v after %v, want 201 after %v", value, got, took, want)
			}
		})
	}
}

// The probability that 500 uniformly distributed delays all miss one quarter of their range is below 1e-60.
func TestJitteredBackoffIsAddedToRetryAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var quarters [5][4]bool
		for range 500 {
			s := newScript(t, "503|Retry-After: 1")
			s.post(t.Context(), retryhttp.Transport{Backoff: time.Second})
			for i, limit := range []float64{1, 2, 4, 8, 10} {
				pause := s.times[i+1].Sub(s.times[i]).Seconds() - 1
				if pause < 0 || pause >= limit {
					t.Fatalf("delay %d: got %v s, want 0 to %v s", i, pause, limit)
				}
				quarters[i][int(4*pause/limit)] = true
			}
		}
		for i, got := range quarters {
			if got != [4]bool{true, true, true, true} {
				t.Errorf("delay %d: quarters of the range hit = %v, want all four", i, got)
			}
		}
	})
}

func TestRetryIsSkippedIfDelayExceedsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got := newScript(t, "429|Retry-After: 2|{}").post(ctx, retryhttp.Transport{})
		if got != (outcome{status: 429, body: "{}"}) || ctx.Err() != nil {
			t.Errorf("got %+v and %v, want the 429 without waiting", got, ctx.Err())
		}
	})
}

func TestCancellationKeepsTheLastResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		got := newScript(t, "503|Retry-After: 2|{}").post(ctx, retryhttp.Transport{})
		e, ok := errors.AsType[*retryhttp.UnknownError](got.err)
		if !ok || !errors.Is(e, context.Canceled) {
			t.Fatalf("got %v, want an unknown outcome and the context's error", got.err)
		}
		if body, _ := io.ReadAll(e.Response.Body); string(body) != "{}" {
			t.Errorf("got the body %q, want {}", body)
		}
	})
}

func TestInvalidSettingsFailBeforeSending(t *testing.T) {
	t.Parallel()
	s := newScript(t, "201")
	got := s.post(t.Context(), retryhttp.Transport{MaxAttempts: -1})
	if got.status != 0 || len(s.times) != 0 || !strings.Contains(got.err.Error(), "MaxAttempts is -1") {
		t.Errorf("got %+v after %d attempts, want an error that names the setting", got, len(s.times))
	}
}

// newTransport returns a transport whose attempt timeout is long enough that a slow machine cannot cause extra retries.
func newTransport(base http.RoundTripper) *retryhttp.Transport {
	return &retryhttp.Transport{Base: base, MaxAttempts: 3, AttemptTimeout: time.Hour, Backoff: time.Millisecond}
}

// The first attempt deliberately reuses a connection, because net/http may retry a request on its own when a reused
// connection fails.
func TestOnlyRequestsWithAKeyAreRetried(t *testing.T) {
	t.Parallel()
	for header, want := range map[string]int32{"Request-Id": 1, "Idempotency-Key": 3, "X-Idempotency-Key": 3} {
		var posts atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/drop" {
				posts.Add(1)
				panic(http.ErrAbortHandler)
			}
		}))
		transport := newTransport(server.Client().Transport)
		post(t.Context(), transport, server.URL, header)
		got := post(t.Context(), transport, server.URL+"/drop", header)
		server.Close()
		if got.err == nil || posts.Load() != want {
			t.Errorf("%s: got %+v after %d requests, want an error after %d", header, got, posts.Load(), want)
		}
	}
}

// When a reused connection fails, net/http silently retries a request that has no body.
func TestTransparentRetryByNetHTTPLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	var posts atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if posts.Add(1) == 2 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusLocked)
	}))
	defer server.Close()
	transport := newTransport(server.Client().Transport)
	if got := post(t.Context(), transport, server.URL, "Idempotency-Key"); got.status != http.StatusLocked {
		t.Fatalf("got %+v, want 423", got)
	}
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, nil)
	req.Header.Set("Idempotency-Key", "k")
	resp, err := transport.RoundTrip(req)
	if err == nil {
		_ = resp.Body.Close()
	}
	if !errors.Is(err, retryhttp.ErrUnknown) {
		t.Errorf("got %v, want ErrUnknown", err)
	}
}

func TestLongResponseIsNotTruncated(t *testing.T) {
	t.Parallel()
	want := strings.Repeat("receipt", 1<<19)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, want) }))
	defer server.Close()
	got := post(t.Context(), newTransport(server.Client().Transport), server.URL, "Idempotency-Key")
	if got.body != want {
		t.Errorf("got %d bytes and %v, want %d bytes", len(got.body), got.err, len(want))
	}
}

func TestUntrustedCertificateIsNotRetried(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	attempts := 0
	base := &http.Transport{Proxy: func(*http.Request) (*url.URL, error) {
		attempts++
		return nil, nil
	}}
	got := post(t.Context(), newTransport(base), server.URL, "Idempotency-Key")
	if got.err == nil || attempts != 1 {
		t.Errorf("got %+v after %d attempts, want an error after 1", got, attempts)
	}
}
