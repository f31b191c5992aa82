package awsclient

import (
	"errors"
	"strings"

	"github.com/aws/smithy-go"
)

// MissingPermission returns the IAM action that was denied, such as "sqs:SendMessage", or "" if err is not an
// access-denied error.
func MissingPermission(err error) string {
	apiErr, isAPIErr := errors.AsType[smithy.APIError](err)
	opErr, isOpErr := errors.AsType[*smithy.OperationError](err)
	if !isAPIErr || !isOpErr || !strings.HasPrefix(apiErr.ErrorCode(), "AccessDenied") {
		return ""
	}
	return strings.ToLower(opErr.ServiceID) + ":" + opErr.OperationName
}
