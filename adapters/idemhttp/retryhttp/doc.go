// Package retryhttp retries HTTP requests that carry an idempotency key.
//
//	c := &http.Client{Transport: &retryhttp.Transport{}}
//
//	req.Header.Set("Idempotency-Key", key) // Save the key first: see keys.For.
//	resp, err := c.Do(req)
//	if errors.Is(err, retryhttp.ErrUnknown) {
//		// It may have succeeded. Send it again later, with the same key.
//	}
//
// Use it only for a server that promises to honor the header, such as one behind package idemhttp. Any other server
// executes every retry.
//
// Limit a call with its context, and not with [net/http.Client.Timeout], whose error would hide [ErrUnknown].
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # What is retried
//
// The [Transport] retries network errors, timeouts, responses that break off, 408, 425, 429, 500, 502, 503 and 504, and
// a 4xx that says that the key is in use. It waits for Retry-After, plus a backoff with jitter. It follows 307 and 308
// only within the request's scheme and host.
//
// If an attempt may have been executed, and no later one tells the outcome, the error is an [UnknownError]. Otherwise
// you get the last response, whatever its status.
//
// A request without a key is not retried. The Transport never makes up a key, because that key would not survive a
// restart.
package retryhttp
