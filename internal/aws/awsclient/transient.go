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
	if response, ok := errors.AsType[smithy.APIError](err); ok {
		if _, throttled := retry.DefaultThrottleErrorCodes[response.ErrorCode()]; throttled {
			return true
		}
		if response.ErrorCode() == "IDPCommunicationError" { // STS could not reach the issuer of a web identity token.
			return true
		}
	}
	var res interface{ HTTPStatusCode() int }
	return errors.As(err, &res) &&
		(res.HTTPStatusCode() == http.StatusTooManyRequests || res.HTTPStatusCode() >= http.StatusInternalServerError)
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
	_, network := errors.AsType[*net.OpError](err)
	var unsent interface{ ConnectionError() bool }
	return network || errors.As(err, &unsent) || errors.Is(err, context.DeadlineExceeded)
}

// isIMDSError reports whether err came from the instance metadata service. It also checks nested operation errors,
// because the outermost one may belong to the call that needed the credentials.
func isIMDSError(err error) bool {
	call, ok := errors.AsType[*smithy.OperationError](err)
	return ok && (call.ServiceID == imds.ServiceID || isIMDSError(call.Err))
}
