// Package awsclient contains the code shared by all our AWS clients. It loads the SDK's configuration, provides a
// buffering HTTP client, and classifies SDK errors. It does not import any service package, so a program that uses only
// DynamoDB does not have to compile the SQS client.
package awsclient
