// Package awshttp is the HTTP client that this module gives to the AWS SDK.
//
// The SDK closes the request body once the response headers arrive. The transport may still be checking that nothing is
// left to send, and now gets io.EOF from the body's WriteTo. It treats that as a failed write and closes the connection
// while the response is being read. The SDK retries silently. For a ReceiveMessage, the first response's messages stay
// hidden until their visibility timeout. This hit 1 to 2.4 in 100 receives from fast loopback servers, with
// aws-sdk-go-v2 1.48.0 and smithy-go 1.28.9.
//
// A body that has only Read and Close avoids the problem. A small body is copied instead, so that it is also sent in
// one piece with its headers.
package awshttp
