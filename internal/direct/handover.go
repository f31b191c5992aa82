package direct

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/claimonce/claimonce/internal/awshttp"
)

// handOver changes the options of one SDK call, so that the call adopts this attempt as its first.
func (a *attempt) handOver(options any, s *sender) {
	h := &handover{RetryerV2: s.retryer, client: s.client, first: a}
	setOption(options, "HTTPClient", h)
	setOption(options, "Retryer", h)
	setOption(options, "APIOptions", []func(*middleware.Stack) error{func(stack *middleware.Stack) error {
		return stack.Build.Add(middleware.BuildMiddlewareFunc("claimonce.handover", h.identify), middleware.After)
	}})
}

// A handover is the HTTP client and the retryer of one SDK call.
type handover struct {
	aws.RetryerV2

	client   aws.HTTPClient
	first    *attempt
	requests int
}

// Do answers the SDK's first request with the outcome that is already known. Only retries reach the server.
func (h *handover) Do(req *http.Request) (*http.Response, error) {
	if h.requests++; h.requests > 1 {
		return h.client.Do(req)
	}
	if h.first.err != nil {
		return nil, h.first.err
	}
	h.first.resp.Body = awshttp.Body(h.first.body)
	return h.first.resp, nil
}

// GetAttemptToken passes on the first attempt's token, so that a rate limiter counts that attempt once.
func (h *handover) GetAttemptToken(ctx context.Context) (func(error) error, error) {
	release := h.first.release
	if release == nil {
		return h.RetryerV2.GetAttemptToken(ctx)
	}
	h.first.release = nil
	return release, nil
}

// IsErrorRetryable applies the SDK's rule for clock skew to the first attempt, whose signing time the SDK never saw.
func (h *handover) IsErrorRetryable(err error) bool {
	coded, ok := errors.AsType[smithy.APIError](err)
	codes := []string{"InvalidSignatureException", "SignatureDoesNotMatch", "AccessDeniedException"}
	if ok && h.requests == 1 && h.first.err == nil && slices.Contains(codes, coded.ErrorCode()) {
		signed, _ := signedAt(h.first.req) // The signer has set it.
		date, dateErr := http.ParseTime(h.first.resp.Header.Get("Date"))
		if dateErr == nil && date.Sub(signed).Abs() > 4*time.Minute {
			err = skewError{err}
		}
	}
	return h.RetryerV2.IsErrorRetryable(err)
}

type skewError struct{ error }

func (e skewError) Unwrap() error      { return e.error }
func (skewError) RetryableError() bool { return true }

// identify gives retries the first attempt's identity, so that the server sees one call.
func (h *handover) identify(
	ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler,
) (middleware.BuildOutput, middleware.Metadata, error) {
	if req, ok := in.Request.(*smithyhttp.Request); ok {
		req.Header.Set(headerCallID, h.first.req.Header.Get(headerCallID))
		req.Header.Set(headerAgent, h.first.req.Header.Get(headerAgent))
	}
	return next.HandleBuild(ctx, in)
}
