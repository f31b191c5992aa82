package provider

import (
	"errors"
	"net"
	"net/http"
	"time"
)

const (
	connectTimeout = 10 * time.Second // applies separately to the dial and the TLS handshake
	requestTimeout = time.Minute
)

var errRedirectRefused = errors.New("provider: the response is a redirect, which this client does not follow; " +
	"the request may have taken effect; check the URL, and see docs/pitfalls.md#redirects")

// NewHTTPClient returns an HTTP client that sends each request at most once, inside or outside a step. Use it for
// payments and lookups, or give it to your provider's SDK, whose own retries you must still turn off.
//
// Unlike [http.DefaultClient], the client:
//   - opens a new HTTP/1.1 connection for each request, at the cost of a TCP and a TLS handshake. A broken connection
//     therefore affects only one payment, and net/http never resends a request.
//   - does not follow redirects. Do returns the redirect, with its body closed, together with an error.
//   - gives up after one minute, or after ten seconds if it cannot connect. Set its Timeout to change the first limit.
//
// It uses the proxy that [http.ProxyFromEnvironment] selects, and cannot stop a proxy or a service mesh from retrying.
//
// Each call returns a new client, whose Transport is an [*http.Transport]. For a client certificate or a private
// certificate authority, set that transport's TLSClientConfig to a new tls.Config. One that is shared with another
// transport may offer HTTP/2 to the server, which makes every request fail.
func NewHTTPClient() *http.Client {
	// The HTTP/2 client resends any request, even a POST, whose stream the server resets with PROTOCOL_ERROR.
	// See canRetryError in net/http/h2_bundle.go.
	var http1Only http.Protocols
	http1Only.SetHTTP1(true)
	return &http.Client{
		Transport: &http.Transport{
			Protocols: &http1Only,
			// If a reused connection breaks, net/http resends a GET, or any request with an Idempotency-Key header,
			// although the server may have paid. It never does so on a new connection. See shouldRetryRequest in
			// net/http/transport.go. Reuse also races with the server's idle timeout, leaving outcomes unknown.
			DisableKeepAlives:   true,
			Proxy:               http.ProxyFromEnvironment,
			DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
			TLSHandshakeTimeout: connectTimeout,
		},
		// A 307 or 308 would resend the payment, and any other redirect leads to a page that says nothing about it.
		// http.ErrUseLastResponse is not enough, because an SDK such as stripe-go can mistake a 302 for success.
		CheckRedirect: func(*http.Request, []*http.Request) error { return errRedirectRefused },
		Timeout:       requestTimeout,
	}
}
