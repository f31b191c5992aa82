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
	logAdvice    string        // for the server's log; the client never sees it
}

func nonRetryableProblem(status int, code, detail string) *problemResponse {
	return &problemResponse{status: status, code: code, detail: detail}
}

func retryableProblem(status int, code, detail string, after time.Duration) *problemResponse {
	return &problemResponse{
		status: status, code: code, detail: detail + " Retry with the same key.", retryAfter: max(after, time.Second),
	}
}

func outcomePendingProblem(wait time.Duration) *problemResponse {
	return retryableProblem(http.StatusConflict, "outcome_pending", "The operation may have taken effect.", wait)
}

func handlerFailedProblem(wait time.Duration) *problemResponse {
	return retryableProblem(http.StatusInternalServerError, "handler_failed", "The server failed.", wait)
}

// retryRequestedProblem is for a webhook's function that has failed for now. No record was read, so it must not say
// not_committed: an earlier delivery may have taken effect.
func retryRequestedProblem(err error) *problemResponse {
	wait, _ := engine.RetryDelayOf(err)
	p := handlerFailedProblem(wait)
	p.logAdvice = "a function of Config.Webhook asked for a retry"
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
	if engine.IsMarkedRetryable(err) { // It comes from Webhook.FingerprintInput.
		return retryRequestedProblem(err)
	}
	if e, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nonRetryableProblem(http.StatusRequestEntityTooLarge, "body_too_large",
			fmt.Sprintf("Send at most %d bytes.", e.Limit))
	}
	if _, ok := errors.AsType[net.Error](err); ok || errors.Is(err, io.ErrUnexpectedEOF) {
		return retryableProblem(http.StatusRequestTimeout, "body_incomplete", "The body did not arrive in full.", 0)
	}
	if e, ok := errors.AsType[*engine.Error](err); ok {
		err = e.Err // The wrapper names the tenant and the operation, which are the server's business.
	}
	return nonRetryableProblem(http.StatusBadRequest, "body_malformed", err.Error())
}

// toResult encodes the problem as RFC 9457 says, or in the API's own format.
func (p *problemResponse) toResult(cfg *Config) dedupe.Result {
	kind := "about:blank"
	headers := map[string]string{}
	if cfg.ProblemBaseURL != "" {
		kind = cfg.ProblemBaseURL + p.code
		headers["Link"] = "<" + kind + `>; rel="describedby"`
	}
	if p.retryAfter > 0 {
		headers["Retry-After"] = fmt.Sprintf("%.0f", math.Ceil(p.retryAfter.Seconds()))
	}
	res := engine.JSONResult(map[string]any{
		"type": kind, "title": http.StatusText(p.status), "status": p.status,
		"code": p.code, "detail": p.detail, "retryable": p.retryAfter > 0,
	})
	res.ContentType = "application/problem+json"
	// One problem has status 200: result_omitted says that the operation succeeded, but its response is not stored. In
	// the API's own error format, an SDK would take it for a failure, and its caller would pay again.
	if cfg.ProblemBody != nil && p.status >= http.StatusBadRequest {
		res = engine.JSONResult(cfg.ProblemBody(p.status, p.code, p.detail))
	}
	res.Status = p.status
	res.Headers = headers
	return res
}
