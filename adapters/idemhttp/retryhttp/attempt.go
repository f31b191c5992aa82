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

// maxBufferedBody is how much of the response body an attempt reads up front. If reading fails before this limit, the
// request is retried.
const maxBufferedBody = 1 << 20

// An attemptResult is the response or error from one attempt to send a request. The transport uses it to decide whether
// to retry and whether the server may have executed the request. A request that may have been executed must never look
// like a failure, or the caller would resend it with a new key and pay twice.
type attemptResult struct {
	resp       *http.Response
	bodyPrefix []byte // the first maxBufferedBody bytes of the response's body
	err        error
	// resent is true if Base sent the request more than once. The response reveals nothing about the earlier sends.
	resent bool
}

func (t *Transport) sendOnce(req *http.Request, body []byte) attemptResult {
	// Use a timer rather than a context deadline, which would also apply while the caller reads the rest of a long
	// body.
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(t.AttemptTimeout, func() {
		cancel(fmt.Errorf("no response within %v: %w", t.AttemptTimeout, context.DeadlineExceeded))
	})
	defer timer.Stop()

	// Clear GetBody so that http.Transport does not add retries of its own (see its documentation). It can still resend
	// a request that has no body, so count how many times the request is written.
	var sends atomic.Int32
	clone := req.Clone(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sends.Add(1) }}))
	clone.GetBody = nil
	clone.ContentLength = int64(len(body))
	clone.Body = http.NoBody
	if len(body) > 0 {
		clone.Body = io.NopCloser(bytes.NewReader(body))
	}
	resp, err := t.Base.RoundTrip(clone)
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
	return attemptResult{resp: resp, bodyPrefix: head, resent: sends.Load() > 1}
}

func (a attemptResult) close() {
	if a.resp != nil {
		_ = a.resp.Body.Close()
	}
}

// closeAsUnknownOutcome converts the attempt into an UnknownError. It releases the connection, because callers do not
// close a response body after an error.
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

// A cancelOnCloseBody cancels the attempt's context when it is closed.
type cancelOnCloseBody struct {
	io.Reader

	source io.Closer
	cancel context.CancelCauseFunc
}

func (b cancelOnCloseBody) Close() error {
	defer b.cancel(nil)
	return b.source.Close()
}

// An attemptVerdict tells the transport how to proceed after an attempt.
type attemptVerdict struct {
	retry          bool // another attempt may help
	outcomeUnknown bool // the operation may have taken effect, and no response has revealed whether it did
}

// decideRetry classifies the result of an attempt. wasUnknown is true if an earlier attempt left the outcome unknown.
func (a attemptResult) decideRetry(wasUnknown bool) attemptVerdict {
	if a.err != nil {
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](a.err)
		return attemptVerdict{retry: !untrusted, outcomeUnknown: true}
	}
	status := a.resp.StatusCode
	switch class := httpoutcome.Classify(status, a.resp.Header, a.bodyPrefix); {
	case class.Outcome == httpoutcome.Unknown:
		return attemptVerdict{retry: class.Retryable, outcomeUnknown: true}
	case !wasUnknown && !a.resent, class.Replayed, status < http.StatusMultipleChoices:
		return attemptVerdict{retry: class.Retryable}
	default:
		// An earlier send of the request may have taken effect. This response does not rule that out, because it may
		// come from a gateway or be caused by the earlier send ("locked", "exists"). Therefore retry even after a
		// rejection: if the server stored it as the key's outcome, the next response will be marked as a replay and can
		// be trusted.
		return attemptVerdict{retry: class.Retryable || class.Outcome == httpoutcome.Declined, outcomeUnknown: true}
	}
}

func (a attemptResult) retryAfter() time.Duration {
	if a.resp == nil {
		return 0
	}
	return httpoutcome.ParseRetryAfter(a.resp.Header)
}
