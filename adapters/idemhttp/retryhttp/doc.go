// Package retryhttp retries HTTP requests that carry an idempotency key. It works with package idemhttp, and with any
// other server that honors the Idempotency-Key header.
//
//	c := &http.Client{Transport: &retryhttp.Transport{}}
//
//	req.Header.Set("Idempotency-Key", key) // Save the key first: see keys.For.
//	resp, err := c.Do(req)
//	if errors.Is(err, retryhttp.ErrUnknown) {
//		// This is not a failure. Keep the operation pending, and send it again later with this key.
//	}
//
// Use the [Transport] only for servers that document the header. Any other server executes every retry.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Life of a request
//
//  1. A request without a key goes straight to the base transport. The Transport never makes up a key, because that
//     key would not survive a restart.
//  2. Every attempt has the same headers and body. The body is held in memory.
//  3. An attempt includes reading the first MiB of the response, so a response that breaks off is retried.
//  4. The Transport retries network errors, timeouts, 408, 425, 429, 500, 502, 503 and 504. It retries a 4xx that
//     says the key is in use. It waits for Retry-After, plus an exponential back-off with full jitter.
//  5. It follows 307 and 308 only within the request's scheme and host.
//  6. If an attempt may have taken effect and no later one tells the outcome, the error is an [UnknownError].
//     Otherwise you get the last response, whatever its status.
//
// docs/http.md has the whole table.
//
// # Timeouts
//
// Limit a call with its context. [net/http.Client.Timeout] replaces the Transport's error, which hides [ErrUnknown].
package retryhttp
