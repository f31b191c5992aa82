// Package retryhttp retries HTTP requests that carry an idempotency key.
//
//	c := &http.Client{Transport: &retryhttp.Transport{}}
//
//	req.Header.Set("Idempotency-Key", key) // Save the key first: see keys.For.
//	resp, err := c.Do(req)
//	if errors.Is(err, retryhttp.ErrUnknown) {
//		// The request may have succeeded. Send it again later with the same key.
//	}
//
// Use this package only with a server that promises to honor the header, such as one that uses package idemhttp. Any
// other server executes every retry. For payments, set Base to provider.NewHTTPClient().Transport, so that the
// retries don't share a dead connection.
//
// To set a timeout, use the request's context rather than [net/http.Client.Timeout], whose error would hide
// [ErrUnknown].
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # What is retried
//
// The [Transport] retries after network errors, timeouts, truncated responses, statuses 408, 425, 429, 500, 502, 503
// and 504, a 4xx with Retry-After, and a 409 with the error code that idemhttp, Stripe, Connect or Twirp uses for a key
// in use. Another server's 409 may be returned while the first request is still running. Between attempts, the
// Transport waits for Retry-After plus a backoff with jitter. It follows 307 and 308 redirects only to the same scheme
// and host.
//
// If an attempt may have been executed and no later attempt reveals the outcome, or if the client follows a redirect
// that changes the method, scheme or host (such as a 303 after a POST), the Transport returns an [UnknownError].
// Otherwise it returns the last response, regardless of its status. Keep the key after a 403 too, because a firewall
// can send one in place of the response to a payment.
//
// Requests without a key are not retried. The Transport never generates a key, because a generated key would not
// survive a restart.
package retryhttp
