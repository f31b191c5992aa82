package awsclient

import (
	"context"
	"errors"
	"net"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/smithy-go"
)

// IsOverloaded reports whether err is a throttling response or a server-side failure.
func IsOverloaded(err error) bool {
	if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
		if _, throttled := retry.DefaultThrottleErrorCodes[apiErr.ErrorCode()]; throttled {
			return true
		}
		if apiErr.ErrorCode() == "IDPCommunicationError" { // STS could not reach the issuer of a web identity token.
			return true
		}
	}
	var resp interface{ HTTPStatusCode() int }
	return errors.As(err, &resp) &&
		(resp.HTTPStatusCode() == http.StatusTooManyRequests || resp.HTTPStatusCode() >= http.StatusInternalServerError)
}

// IsTransientConfigError reports whether an error from [LoadConfig] or a credential provider may clear up without
// operator intervention.
//
// An unreachable instance metadata service does not count as transient. The SDK tries that service last, so this is the
// error that a machine without any credentials gets.
func IsTransientConfigError(err error) bool {
	if IsOverloaded(err) {
		return true
	}
	if isIMDSError(err) {
		return false
	}
	_, isNetErr := errors.AsType[*net.OpError](err)
	var connErr interface{ ConnectionError() bool }
	return isNetErr || errors.As(err, &connErr) || errors.Is(err, context.DeadlineExceeded)
}

// isIMDSError reports whether err came from the instance metadata service. It also checks nested operation errors,
// because the outermost one may belong to the call that needed the credentials.
func isIMDSError(err error) bool {
	opErr, ok := errors.AsType[*smithy.OperationError](err)
	return ok && (opErr.ServiceID == imds.ServiceID || isIMDSError(opErr.Err))
}
