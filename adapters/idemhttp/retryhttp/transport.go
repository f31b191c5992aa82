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

	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/stdext/configcheck"
)

// A Transport retries requests that have an Idempotency-Key or X-Idempotency-Key header.
// The zero value is ready for use, and safe for concurrent use.
//
// Invariants:
//   - Every attempt has the same key, headers and body.
//   - Once an attempt may have taken effect, only a success or a replayed response resolves it. After anything else,
//     the call ends with an [UnknownError].
type Transport struct {
	// Base sends each attempt. Put credentials, tracing and logging here, so that each attempt gets its own.
	// Add credentials only for your API's host: a request without a key follows any redirect.
	// Default [http.DefaultTransport].
	Base http.RoundTripper
	// MaxAttempts limits the calls of Base for one request. Raise it to ride out longer outages. Default 6.
	MaxAttempts int
	// AttemptTimeout ends an attempt that gets no response, so that a retry can follow. Set it above your server's
	// slowest response. Default 30 s. It covers the first MiB of the response.
	AttemptTimeout time.Duration
	// Backoff is the longest pause after the first attempt. Raise it to spare a struggling server. Default 500 ms.
	// It doubles up to MaxBackoff, and each pause is a random part of it.
	Backoff time.Duration
	// MaxBackoff is the limit at which Backoff stops doubling. Default 10 s.
	MaxBackoff time.Duration
	// MaxRetryAfter keeps a server from holding the call up: a longer Retry-After ends the call at once.
	// Raise it for background work. Default 30 s.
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
	filled, err := t.withDefaults()
	if err = errors.Join(readErr, err); err != nil {
		return nil, fmt.Errorf("retryhttp: nothing was sent: %w", err)
	}
	return filled.sendWithRetries(req, body)
}

// checkRedirect does not follow a redirect if its target's response would say nothing about the operation.
func checkRedirect(req *http.Request) error {
	if req.Response == nil {
		return nil
	}
	var change string
	switch from := req.Response.Request; {
	case from.Method != req.Method: // After 301, 302 or 303, a login page's 200 would pass for a payment.
		change = "turns the " + from.Method + " into a " + req.Method
	case from.URL.Scheme != req.URL.Scheme || !strings.EqualFold(from.URL.Host, req.URL.Host):
		// Another server does not know the key, and it would get the credentials that Base adds.
		change = "leads to another scheme or host"
	default:
		return nil
	}
	return &UnknownError{Err: fmt.Errorf("status %d %s; correct the URL, or have CheckRedirect return "+
		"http.ErrUseLastResponse", req.Response.StatusCode, change)}
}

// CloseIdleConnections passes [http.Client.CloseIdleConnections] on to Base.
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

// waitBeforeRetry waits before a retry. It returns false if the wait is too long or ctx ends.
func (t *Transport) waitBeforeRetry(ctx context.Context, retryAfter, jitter time.Duration) bool {
	deadline, limited := ctx.Deadline()
	if retryAfter > t.MaxRetryAfter || limited && retryAfter > time.Until(deadline) {
		return false
	}
	// The jitter comes on top, or all clients that got the same Retry-After would return together.
	return backoff.Sleep(ctx, retryAfter+jitter)
}

// ErrUnknown means that the request may or may not have taken effect. Every [UnknownError] wraps it.
var ErrUnknown = errors.New("retryhttp: the outcome is unknown")

// An UnknownError tells how the last attempt ended.
type UnknownError struct {
	// Response is nil if the last attempt got none. Its Body holds at most 1 MiB and needs no closing.
	Response *http.Response
	// Err is the cause: a network error, the end of the context, or the response's status.
	Err error
}

func (e *UnknownError) Error() string {
	return fmt.Sprintf("%v, so keep the key for any retry: %v", ErrUnknown, e.Err)
}

// Unwrap returns [ErrUnknown] and the cause.
func (e *UnknownError) Unwrap() []error { return []error{ErrUnknown, e.Err} }
