package awsclient

import (
	"errors"
	"strings"

	"github.com/aws/smithy-go"
)

// MissingPermission returns the IAM action that was denied, such as "sqs:SendMessage", or "" if err is not an
// access-denied error.
func MissingPermission(err error) string {
	response, responded := errors.AsType[smithy.APIError](err)
	call, made := errors.AsType[*smithy.OperationError](err)
	if !responded || !made || !strings.HasPrefix(response.ErrorCode(), "AccessDenied") {
		return ""
	}
	return strings.ToLower(call.ServiceID) + ":" + call.OperationName
}
