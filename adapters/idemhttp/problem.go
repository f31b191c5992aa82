package idemhttp

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

// A problemResponse is an RFC 9457 error from the middleware. Each code has a row in docs/metrics.md.
type problemResponse struct {
	status       int
	code, detail string
	retryAfter   time.Duration // 0 if a retry cannot help
	logAdvice    string        // logged on the server and never sent to the client
}

func nonRetryableProblem(status int, code, detail string) *problemResponse {
	return &problemResponse{status: status, code: code, detail: detail}
}

func retryableProblem(status int, code, detail string, wait time.Duration) *problemResponse {
	return &problemResponse{
		status: status, code: code, detail: detail + " Retry with the same key.", retryAfter: max(wait, time.Second),
	}
}

func outcomePendingProblem(wait time.Duration) *problemResponse {
	return retryableProblem(http.StatusConflict, "outcome_pending", "The operation may have taken effect.", wait)
}

func handlerFailedProblem(wait time.Duration) *problemResponse {
	return retryableProblem(http.StatusInternalServerError, "handler_failed", "An internal error occurred.", wait)
}

// retryRequestedProblem returns the response for a transient failure in a WebhookConfig callback. The code must not be
// not_committed, because the record has not been read and an earlier delivery may have taken effect.
func retryRequestedProblem(err error) *problemResponse {
	wait, _ := engine.RetryDelayOf(err)
	p := handlerFailedProblem(wait)
	p.logAdvice = "a Config.Webhook callback returned a retryable error"
	return p
}

func keyMissingProblem(detail string) *problemResponse {
	return nonRetryableProblem(http.StatusBadRequest, "idempotency_key_missing", detail)
}

func keyMalformedProblem(detail string) *problemResponse {
	return nonRetryableProblem(http.StatusBadRequest, "idempotency_key_malformed", detail)
}

func badCreatedAtProblem(detail string) *problemResponse {
	return nonRetryableProblem(http.StatusBadRequest, "created_at_malformed", detail)
}

func badBodyProblem(err error) *problemResponse {
	if engine.IsMarkedRetryable(err) { // The error comes from Webhook.FingerprintInput.
		return retryRequestedProblem(err)
	}
	if e, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nonRetryableProblem(http.StatusRequestEntityTooLarge, "body_too_large",
			fmt.Sprintf("Send at most %d bytes.", e.Limit))
	}
	if _, ok := errors.AsType[net.Error](err); ok || errors.Is(err, io.ErrUnexpectedEOF) {
		return retryableProblem(http.StatusRequestTimeout, "body_incomplete", "The request body is incomplete.", 0)
	}
	if e, ok := errors.AsType[*engine.Error](err); ok {
		err = e.Err // Unwrap the error to avoid exposing the tenant and operation name to the client.
	}
	return nonRetryableProblem(http.StatusBadRequest, "body_malformed", err.Error())
}

// toResult encodes the problem in RFC 9457 format, or with Config.ProblemBody if that is set.
func (p *problemResponse) toResult(cfg *Config) dedupe.Result {
	typeURI := "about:blank"
	headers := map[string]string{}
	if cfg.ProblemBaseURL != "" {
		typeURI = cfg.ProblemBaseURL + p.code
		headers["Link"] = "<" + typeURI + `>; rel="describedby"`
	}
	if p.retryAfter > 0 {
		headers["Retry-After"] = fmt.Sprintf("%.0f", math.Ceil(p.retryAfter.Seconds()))
	}
	res := engine.JSONResult(map[string]any{
		"type": typeURI, "title": http.StatusText(p.status), "status": p.status,
		"code": p.code, "detail": p.detail, "retryable": p.retryAfter > 0,
	})
	res.ContentType = "application/problem+json"
	// Skip ProblemBody for result_omitted, which has status 200 and means that the operation succeeded but its response
	// was not stored. If it used the API's error format, an SDK would mistake it for a failure and the caller would pay
	// again.
	if cfg.ProblemBody != nil && p.status >= http.StatusBadRequest {
		res = engine.JSONResult(cfg.ProblemBody(p.status, p.code, p.detail))
	}
	res.Status = p.status
	res.Headers = headers
	return res
}
