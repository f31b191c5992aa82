// Package sqsconfig holds what our SQS clients share: their options, and the reading of a queue's attributes.
package sqsconfig

import (
	"crypto/fips140"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

// ApplyOptions gives a client an [awsclient.BufferingHTTPClient], and lets it work in FIPS mode.
func ApplyOptions(o *sqs.Options) {
	o.HTTPClient = awsclient.NewBufferingHTTPClient(o.HTTPClient)
	// The SDK checks the MD5 of each message that it sends or receives. With GODEBUG=fips140=only, MD5 panics.
	if fips140.Enforced() {
		o.DisableMessageChecksumValidation = true
	}
}
