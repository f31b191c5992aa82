// Package directtest lets a test or a proof check which path its AWS calls take. See package direct.
package directtest

import (
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// Watch wraps an HTTP client. It calls fail if the first attempt of a PutItem, ReceiveMessage or DeleteMessageBatch
// does not take the direct path, or if it does although sdkOnly is set.
func Watch(base aws.HTTPClient, sdkOnly bool, fail func(format string, args ...any)) aws.HTTPClient {
	return smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
		_, call, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
		attempt, _, _ := strings.Cut(r.Header.Get("Amz-Sdk-Request"), ";")
		hot := call == "PutItem" || call == "ReceiveMessage" || call == "DeleteMessageBatch"
		// Both paths send the same bytes, but only the SDK marks the context.
		if bySDK := middleware.GetOperationName(r.Context()) != ""; hot && attempt == "attempt=1" && bySDK != sdkOnly {
			fail("%s went through the SDK: got %v, want %v", call, bySDK, sdkOnly)
		}
		return base.Do(r)
	})
}
