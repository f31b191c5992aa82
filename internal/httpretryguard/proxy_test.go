package httpretryguard_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/internal/httpretryguard"
)

func TestBlockedPlaintextRequestToTheFirstAddress(t *testing.T) {
	for name, c := range map[string]struct{ proxy, first, second, want string }{
		"a retry":               {"", "127.0.0.1:8080", "127.0.0.1:8080", ""},
		"another address":       {"", "127.0.0.1:8080", "127.0.0.1:9090", "127.0.0.1:9090"},
		"any host, via a proxy": {"http://proxy.test:3128", "proxy.test:3128", "proxy.test:3128", "proxy.test:3128"},
	} {
		t.Setenv("HTTP_PROXY", "")
		t.Setenv("http_proxy", c.proxy)
		ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
		connect(ctx, c.first)
		writeHeader(ctx, "bank.test")
		httptrace.ContextClientTrace(ctx).GetConn(c.second)
		if got := guard.End(); !got.Blocked || got.SecondHost != c.want {
			t.Errorf("%s: got %+v, want it blocked with the second host %q", name, got, c.want)
		}
	}
}

func TestHostHeaderRevealsASecondHostAtTheFirstAddress(t *testing.T) {
	t.Parallel()
	ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	send(ctx, "bank.test")
	send(ctx, "books.test")
	if got := guard.End().SecondHost; got != "books.test" {
		t.Errorf("got the second host %q, want books.test", got)
	}
}

func TestBlockedTLSRequestNamesASecondHostUnlessItIsADirectRetry(t *testing.T) {
	t.Setenv("HTTP_PROXY", "")
	t.Setenv("http_proxy", "")
	for name, c := range map[string]struct {
		proxy, first, host, second string
		want                       bool
	}{
		"a retry to a name":        {"", "eu.bank.test", "bank.test", "eu.bank.test", false},
		"a retry to an IP address": {"", "127.0.0.2", "bank.test", "127.0.0.2", false},
		"a second host":            {"", "eu.bank.test", "bank.test", "books.test", true},
		"behind a proxy":           {"proxy.test:3128", "bank.test", "", "books.test", true},
		"behind a proxy's IP":      {"127.0.0.4:3128", "bank.test", "", "books.test", true},
		"IP addresses and a proxy": {"127.0.0.4:3128", "127.0.0.2", "", "127.0.0.3", true},
		"an override and a proxy":  {"proxy.test:3128", "eu.bank.test", "bank.test", "books.test", true},
	} {
		for _, http2 := range []bool{false, true} {
			client, requests := newTLSClient(t, c.proxy, http2)
			ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
			if err := post(ctx, client, c.first, c.host); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			err := post(ctx, client, c.second, c.host)
			got := guard.End()
			if err == nil || requests.Load() != 1 || !got.Blocked || (got.SecondHost != "") != c.want {
				t.Errorf("%s, HTTP/2=%t: got %v, %d requests and %+v; want it blocked, with a second host: %t",
					name, http2, err, requests.Load(), got, c.want)
			}
		}
	}
}

// post sends a request to addr. If host is not empty, it overrides the Host header.
func post(ctx context.Context, client *http.Client, addr, host string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+addr, http.NoBody)
	if err != nil {
		return err
	}
	req.Host = host
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// newTLSClient returns a client whose requests all reach one local server, whatever address they name. If proxyAddr is
// not empty, they pass through a local proxy.
func newTLSClient(t *testing.T, proxyAddr string, http2 bool) (*http.Client, *atomic.Int64) {
	t.Helper()
	requests := new(atomic.Int64)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		requests.Add(1)
	}))
	server.EnableHTTP2 = http2
	server.StartTLS()
	t.Cleanup(server.Close)

	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // One server answers for every name.
		ForceAttemptHTTP2: http2, DialContext: alwaysDial(server),
	}
	if proxyAddr != "" {
		proxy := httptest.NewServer(tunnelTo(server))
		t.Cleanup(proxy.Close)
		transport.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: proxyAddr})
		transport.DialContext = alwaysDial(proxy)
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}, requests
}

func alwaysDial(server *httptest.Server) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
}

// tunnelTo answers every CONNECT request with a tunnel to server.
func tunnelTo(server *httptest.Server) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		upstream, dialErr := alwaysDial(server)(r.Context(), "tcp", "")
		client, _, hijackErr := http.NewResponseController(w).Hijack()
		if errors.Join(dialErr, hijackErr) != nil {
			return
		}
		defer upstream.Close()
		defer client.Close()
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(client, upstream) }()
		_, _ = io.Copy(upstream, client)
	}
}
