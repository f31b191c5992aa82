package retryhttp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/internal/httpoutcome"
)

// maxBufferedBody is how much of a response an attempt reads. If the body breaks off within it, the request is retried.
const maxBufferedBody = 1 << 20

// An attemptResult is the response or the error of one try of a request with an idempotency key. The transport uses it
// to decide whether to retry, and whether the server may have acted. The caller must never take "may have acted" for a
// failure, or it would send the request under a new key and pay twice.
type attemptResult struct {
	resp       *http.Response
	bodyPrefix []byte // the first maxBufferedBody bytes of the response's body
	err        error
	// resent says that Base sent the request more than once. The response tells nothing about the earlier copies.
	resent bool
}

func (t *Transport) sendOnce(req *http.Request, body []byte) attemptResult {
	// A deadline would also cut off the rest of a long body, which the caller reads later.
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(t.AttemptTimeout, func() {
		cancel(fmt.Errorf("no response within %v: %w", t.AttemptTimeout, context.DeadlineExceeded))
	})
	defer timer.Stop()

	// With GetBody, http.Transport would add uncounted retries of its own: see its documentation.
	// It can still repeat a request without a body, so the copies are counted.
	var copies atomic.Int32
	try := req.Clone(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { copies.Add(1) }}))
	try.GetBody = nil
	try.ContentLength = int64(len(body))
	try.Body = http.NoBody
	if len(body) > 0 {
		try.Body = io.NopCloser(bytes.NewReader(body))
	}
	resp, err := t.Base.RoundTrip(try)
	if err != nil {
		cancel(err)
		return attemptResult{err: context.Cause(ctx)}
	}
	rest := cmp.Or[io.ReadCloser](resp.Body, http.NoBody)
	head, err := io.ReadAll(io.LimitReader(rest, maxBufferedBody))
	resp.Request = req
	resp.Body = cancelOnCloseBody{io.MultiReader(bytes.NewReader(head), rest), rest, cancel}
	if err != nil {
		_ = resp.Body.Close()
		return attemptResult{err: err}
	}
	return attemptResult{resp: resp, bodyPrefix: head, resent: copies.Load() > 1}
}

func (a attemptResult) close() {
	if a.resp != nil {
		_ = a.resp.Body.Close()
	}
}

// closeAsUnknownOutcome frees the connection, because callers close nothing after an error.
func (a attemptResult) closeAsUnknownOutcome(ctx context.Context) error {
	a.close()
	if a.resp != nil {
		a.resp.Body = io.NopCloser(bytes.NewReader(a.bodyPrefix))
		a.err = fmt.Errorf("the last status was %d", a.resp.StatusCode)
	}
	if ctx.Err() != nil {
		a.err = fmt.Errorf("%w (%w)", ctx.Err(), a.err)
	}
	return &UnknownError{Response: a.resp, Err: a.err}
}

// A cancelOnCloseBody ends the attempt's context when it is closed.
type cancelOnCloseBody struct {
	io.Reader

	source io.Closer
	cancel context.CancelCauseFunc
}

func (b cancelOnCloseBody) Close() error {
	defer b.cancel(nil)
	return b.source.Close()
}

// An attemptVerdict says what follows from an attempt.
type attemptVerdict struct {
	retry          bool // another attempt may help
	outcomeUnknown bool // the operation may have taken effect, and no response has told
}

// decideRetry judges an attempt by its response. wasUnknown says that an earlier attempt left the outcome unknown.
func (a attemptResult) decideRetry(wasUnknown bool) attemptVerdict {
	if a.err != nil {
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](a.err)
		return attemptVerdict{retry: !untrusted, outcomeUnknown: true}
	}
	status := a.resp.StatusCode
	switch m := httpoutcome.Classify(status, a.resp.Header, a.bodyPrefix); {
	case m.Outcome == httpoutcome.Unknown:
		return attemptVerdict{retry: m.Retryable, outcomeUnknown: true}
	case !wasUnknown && !a.resent, m.Replayed, status < http.StatusMultipleChoices:
		return attemptVerdict{retry: m.Retryable}
	default:
		// An earlier copy of the request may have taken effect, and this response does not rule that out. A gateway may
		// have sent it, or the earlier copy may have caused it ("locked", "exists"). So retry even a rejection: if the
		// server has stored it as the key's outcome, the next response is marked as a replay, and can be trusted.
		return attemptVerdict{retry: m.Retryable || m.Outcome == httpoutcome.Declined, outcomeUnknown: true}
	}
}

func (a attemptResult) retryAfter() time.Duration {
	if a.resp == nil {
		return 0
	}
	return httpoutcome.ParseRetryAfter(a.resp.Header)
}
