package direct

import (
	"context"
	"errors"
	"hash/crc32"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	sdkhttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/claimonce/claimonce/internal/awshttp"
)

// A sender makes first attempts with the parts of an SDK client.
type sender struct {
	serviceID, signingName, region, refusal string

	schema      *smithy.OperationSchema
	errors      *smithy.TypeRegistry
	protocol    smithyhttp.ClientProtocol
	credentials aws.CredentialsProvider
	signer      *v4.Signer
	retryer     aws.RetryerV2
	client      aws.HTTPClient
	dates       awshttp.Dates
	skew        atomic.Int64 // how many nanoseconds the server's clock is ahead
}

// An attempt is a request that was sent, with its outcome.
type attempt struct {
	req     *http.Request
	resp    *http.Response
	body    []byte
	err     error             // of the transport
	release func(error) error // returns the retryer's token; nil once the SDK has taken it over
}

func (s *sender) send(req *http.Request, release func(error) error) *attempt {
	a := &attempt{req: req, release: release}
	if a.resp, a.err = s.client.Do(req); a.err != nil { //nolint:bodyclose // ReadAll closes it.
		return a
	}
	a.body, a.err = awshttp.ReadAll(a.resp.Body, a.resp.ContentLength)
	if date, ok := s.dates.Read(a.resp.Header); ok {
		s.skew.Store(int64(time.Until(date)))
	}
	return a
}

// decode fills out from a success. If the outcome is not final, the SDK must judge it.
func (s *sender) decode(ctx context.Context, a *attempt, out smithy.Deserializable) (final bool, err error) {
	if a.err != nil && ctx.Err() != nil { // With an ended context the SDK would not look at the attempt.
		none := &http.Response{Header: http.Header{}, Body: http.NoBody}
		return true, responseError(none, &smithy.CanceledError{Err: ctx.Err()})
	}
	if a.err != nil || !a.intact() {
		return false, nil //nolint:nilerr // The SDK gets the error.
	}
	if a.resp.StatusCode == http.StatusOK && string(a.body) == "{}" {
		return true, nil
	}
	a.resp.Body = awshttp.Body(a.body)
	err = s.protocol.DeserializeResponse(ctx, s.schema, s.errors, &smithyhttp.Response{Response: a.resp}, out)
	if err == nil {
		return true, nil
	}
	coded, ok := errors.AsType[smithy.APIError](err)
	err = responseError(a.resp, err)
	return ok && coded.ErrorCode() == s.refusal && !s.retryer.IsErrorRetryable(err), err
}

// intact checks the CRC32 that DynamoDB sends with each response.
func (a *attempt) intact() bool {
	sum := a.resp.Header.Get("X-Amz-Crc32")
	return sum == "" || sum == strconv.FormatUint(uint64(crc32.ChecksumIEEE(a.body)), 10)
}

func responseError(resp *http.Response, err error) error {
	return &sdkhttp.ResponseError{
		ResponseError: &smithyhttp.ResponseError{Response: &smithyhttp.Response{Response: resp}, Err: err},
		RequestID:     resp.Header.Get("X-Amzn-Requestid"),
	}
}
