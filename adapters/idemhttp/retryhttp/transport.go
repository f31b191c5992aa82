package retryhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/configcheck"
)

// A Transport retries requests that have an Idempotency-Key or X-Idempotency-Key header. The zero value is ready for
// use, and safe for concurrent use.
//
// Every attempt sends the same headers and body, so the body is buffered in memory. Once an attempt may have been
// executed, only a success or a replayed response is accepted as the outcome. If neither arrives, the call returns an
// [UnknownError].
type Transport struct {
	// Base sends each attempt. Put credentials, tracing and logging here. Add credentials only for your API's host,
	// because a request without a key follows any redirect.
	//
	// The default is [http.DefaultTransport].
	Base http.RoundTripper
	// MaxAttempts is how many times a request may be sent.
	//
	// The default is 6.
	MaxAttempts int
	// AttemptTimeout limits the duration of one attempt, including reading the first MiB of the response. Set it higher
	// than your server's slowest response time.
	//
	// The default is 30 seconds.
	AttemptTimeout time.Duration
	// Backoff is the upper bound on the delay before the first retry. The bound doubles with each attempt, and the
	// actual delay is chosen at random between zero and the bound.
	//
	// The default is 500 milliseconds.
	Backoff time.Duration
	// MaxBackoff is the limit at which Backoff stops doubling.
	//
	// The default is 10 seconds.
	MaxBackoff time.Duration
	// MaxRetryAfter is the longest Retry-After that the Transport honors. If the server asks for a longer wait, the
	// call returns immediately.
	//
	// The default is 30 seconds.
	MaxRetryAfter time.Duration
}

const (
	defaultMaxAttempts    = 6
	defaultAttemptTimeout = 30 * time.Second
	defaultBackoff        = 500 * time.Millisecond
	defaultMaxBackoff     = 10 * time.Second
	defaultMaxRetryAfter  = 30 * time.Second
)

// RoundTrip implements [http.RoundTripper].
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Header.Get("Idempotency-Key") == "" && req.Header.Get("X-Idempotency-Key") == "" {
		return t.base().RoundTrip(req)
	}
	source := cmp.Or[io.ReadCloser](req.Body, http.NoBody)
	body, readErr := io.ReadAll(source)
	_ = source.Close()
	if err := checkRedirect(req); err != nil {
		return nil, err
	}
	configured, err := t.withDefaults()
	if err = errors.Join(readErr, err); err != nil {
		return nil, fmt.Errorf("retryhttp: nothing was sent: %w", err)
	}
	return configured.sendWithRetries(req, body)
}

// checkRedirect returns an error if req results from a redirect whose target cannot be trusted to report the
// operation's outcome.
func checkRedirect(req *http.Request) error {
	if req.Response == nil {
		return nil
	}
	var change string
	switch from := req.Response.Request; {
	case from.Method != req.Method: // After a 301, 302 or 303, a 200 from a login page would look like success.
		change = "turns the " + from.Method + " into a " + req.Method
	case from.URL.Scheme != req.URL.Scheme || !strings.EqualFold(from.URL.Host, req.URL.Host):
		// A different server would not recognize the key, and would receive the credentials that Base adds.
		change = "redirects to a different scheme or host"
	default:
		return nil
	}
	return &UnknownError{Err: fmt.Errorf("status %d %s; correct the URL, or have CheckRedirect return "+
		"http.ErrUseLastResponse", req.Response.StatusCode, change)}
}

// CloseIdleConnections forwards [http.Client.CloseIdleConnections] to Base.
func (t *Transport) CloseIdleConnections() {
	(&http.Client{Transport: t.Base}).CloseIdleConnections()
}

func (t *Transport) base() http.RoundTripper { return cmp.Or(t.Base, http.DefaultTransport) }

func (t *Transport) withDefaults() (*Transport, error) {
	t = &Transport{
		Base:           t.base(),
		MaxAttempts:    cmp.Or(t.MaxAttempts, defaultMaxAttempts),
		AttemptTimeout: cmp.Or(t.AttemptTimeout, defaultAttemptTimeout),
		Backoff:        cmp.Or(t.Backoff, defaultBackoff),
		MaxBackoff:     cmp.Or(t.MaxBackoff, defaultMaxBackoff),
		MaxRetryAfter:  cmp.Or(t.MaxRetryAfter, defaultMaxRetryAfter),
	}
	var problems configcheck.Problems
	problems.AddIf(t.MaxAttempts < 0, "MaxAttempts is %d; it must be positive (0 means the default)", t.MaxAttempts)
	problems.CheckDuration("AttemptTimeout", t.AttemptTimeout)
	problems.CheckDuration("Backoff", t.Backoff)
	problems.CheckDuration("MaxBackoff", t.MaxBackoff)
	problems.CheckDuration("MaxRetryAfter", t.MaxRetryAfter)
	return t, errors.Join(problems...)
}

func (t *Transport) sendWithRetries(req *http.Request, body []byte) (*http.Response, error) {
	ctx := req.Context()
	var v attemptVerdict
	for n := 1; ; n++ {
		a := t.sendOnce(req, body)
		v = a.decideRetry(v.outcomeUnknown)
		jitter := backoff.FullJitter(backoff.ExponentialDelay(t.Backoff, t.MaxBackoff, n-1))
		if v.retry && n < t.MaxAttempts && t.waitBeforeRetry(ctx, a.retryAfter(), jitter) {
			a.close()
			continue
		}
		if v.outcomeUnknown {
			return nil, a.closeAsUnknownOutcome(ctx)
		}
		return a.resp, nil
	}
}

// waitBeforeRetry waits before a retry. It returns false if the wait is too long or ctx is done.
func (t *Transport) waitBeforeRetry(ctx context.Context, retryAfter, jitter time.Duration) bool {
	deadline, hasDeadline := ctx.Deadline()
	if retryAfter > t.MaxRetryAfter || hasDeadline && retryAfter > time.Until(deadline) {
		return false
	}
	// Add jitter to Retry-After so that clients that received the same value do not all retry at once.
	return backoff.Sleep(ctx, retryAfter+jitter)
}

// ErrUnknown means that the server may or may not have executed the request. Send it again only with the same key.
// Every [UnknownError] wraps it.
var ErrUnknown = errors.New("retryhttp: the outcome is unknown")

// An UnknownError reports that a request's outcome is unknown, and describes the result of the last attempt.
type UnknownError struct {
	// Response is the response to the last attempt, or nil if there was none. Its Body holds at most 1 MiB and does not
	// need to be closed.
	Response *http.Response
	// Err is the underlying cause: a network error, a context error, or an error describing the response status.
	Err error
}

func (e *UnknownError) Error() string {
	return fmt.Sprintf("%v, so keep the key for any retry: %v", ErrUnknown, e.Err)
}

// Unwrap returns [ErrUnknown] and the cause.
func (e *UnknownError) Unwrap() []error { return []error{ErrUnknown, e.Err} }
