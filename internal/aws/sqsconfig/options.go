// Package sqsconfig provides the options shared by our SQS clients, and helpers for reading queue attributes.
package sqsconfig

import (
	"crypto/fips140"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

// ApplyOptions configures a client to use an [awsclient.BufferingHTTPClient] and to work in FIPS mode.
func ApplyOptions(o *sqs.Options) {
	o.HTTPClient = awsclient.NewBufferingHTTPClient(o.HTTPClient)
	// The SDK checks the MD5 of each message that it sends or receives. With GODEBUG=fips140=only, MD5 panics.
	if fips140.Enforced() {
		o.DisableMessageChecksumValidation = true
	}
}

// CloseIdleConnections calls [awsclient.BufferingHTTPClient.CloseIdleConnections] for a client that was configured with
// [ApplyOptions].
func CloseIdleConnections(client *sqs.Client) {
	if c, ok := client.Options().HTTPClient.(awsclient.BufferingHTTPClient); ok {
		c.CloseIdleConnections()
	}
}
