// Package direct sends the calls that every message needs without the AWS SDK's middleware, which costs more CPU than
// the rest of a message. The SDK's own signer and decoder still do the work, with the credentials, retryer and HTTP
// client of the user's SDK client.
//
// Three rules make a direct call behave like an SDK call:
//
//  1. Unknown options keep the SDK (options.go). Middleware, tracers and the like must see every call.
//  2. The first call is rehearsed (proof.go). The SDK builds its request without sending it. The direct path opens
//     only if it builds the same request, down to the signature.
//  3. The direct path makes one attempt and never retries (attempt.go). It accepts only a success or an expected
//     refusal. The SDK gets any other outcome as the result of its own first attempt (handover.go). So the SDK
//     chooses the error, the back-off and whether to retry, and the server sees no extra request.
//
// These differences remain:
//   - Outputs have no ResultMetadata, and the server instead of the client rejects an input that lacks a member.
//   - A first attempt lacks the optional "ttl" hint in the header Amz-Sdk-Request.
//   - The SDK and each [Call] learn the clock skew separately. If the clock jumps by minutes, each loses one attempt
//     before it has the right time.
package direct
