package provider_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

// paymentClient returns a client from NewHTTPClient that trusts the bank's certificate.
func (b *bank) paymentClient() *http.Client {
	client := provider.NewHTTPClient()
	roots := b.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
	return client
}

// sendKeyed sends a request that net/http considers safe to resend, and returns the error for a step.
func sendKeyed(ctx context.Context, client *http.Client, method, url string, body io.Reader) error {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	req.Header.Set("Idempotency-Key", "k")
	resp, err := client.Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
	}
	return provider.Error(ctx, resp, err)
}

// These requests are sent outside a step, so that only the client can prevent a second payment.
func TestHTTPClientDoesNotResendAfterBrokenConnection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ method, body string }{
		"a POST":                {http.MethodPost, "4200"},
		"a POST without a body": {http.MethodPost, ""},
		"a GET":                 {http.MethodGet, ""},
	} {
		onBothProtocols(t, name, func(t *testing.T, b *bank) {
			client := b.paymentClient()
			if err := sendKeyed(t.Context(), client, http.MethodGet, b.URL+"/200", nil); err != nil {
				t.Fatal(err)
			}
			err := sendKeyed(t.Context(), client, c.method, b.URL+"/pay/cut", strings.NewReader(c.body))
			if err == nil || b.payments.Load() != 1 {
				t.Errorf("got %d payments and error %v, want one payment and an error", b.payments.Load(), err)
			}
		})
	}
}

func TestHTTPClientDoesNotResendThroughProxy(t *testing.T) {
	t.Parallel()
	b := &bank{}
	b.Server = httptest.NewServer(b)
	defer b.Close()
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:      func(*httputil.ProxyRequest) {},
		Transport:    &http.Transport{DisableKeepAlives: true},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	defer proxy.Close()
	client := provider.NewHTTPClient()
	client.Transport.(*http.Transport).Proxy = http.ProxyURL(&url.URL{Host: proxy.Listener.Addr().String()})
	if err := sendKeyed(t.Context(), client, http.MethodGet, b.URL+"/200", nil); err != nil {
		t.Fatal(err)
	}
	err := sendKeyed(t.Context(), client, http.MethodPost, b.URL+"/pay/cut", strings.NewReader("4200"))
	if err == nil || b.payments.Load() != 1 {
		t.Errorf("got %d payments and error %v, want one payment and an error", b.payments.Load(), err)
	}
}

func TestHTTPClientDeclinesHTTP2(t *testing.T) {
	t.Parallel()
	b := &bank{}
	b.Server = httptest.NewUnstartedServer(b)
	b.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	b.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": b.payAndReset}
	b.StartTLS()
	defer b.Close()
	client := b.paymentClient()
	client.Transport.(*http.Transport).ForceAttemptHTTP2 = true // Some SDKs set this on the transport.
	err := sendKeyed(t.Context(), client, http.MethodPost, b.URL+"/pay/200", strings.NewReader("4200"))
	if err != nil || b.payments.Load() != 1 {
		t.Errorf("got %d payments and error %v, want one payment and no error", b.payments.Load(), err)
	}
}

func TestHTTPClientReportsRedirectAsUnknownOutcome(t *testing.T) {
	t.Parallel()
	declineAll := always(dedupe.Permanent)
	for _, status := range []int{301, 302, 303, 307, 308} {
		onBothProtocols(t, http.StatusText(status), func(t *testing.T, b *bank) {
			r := underSameKey(t, func(ctx context.Context) error { // SameKey would allow a second request.
				target := fmt.Sprintf("%s/%d?/pay/200", b.URL, status)
				req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, strings.NewReader("4200"))
				if err != nil {
					return err
				}
				resp, err := b.paymentClient().Do(req) //nolint:bodyclose // Do closes the body of a refused redirect.
				if err == nil || resp == nil || resp.StatusCode != status {
					t.Errorf("got %v and error %v, want the redirect and an error", resp, err)
				}
				return declineAll.Error(ctx, resp, err)
			})
			if r.State == declined || r.State == paid || b.payments.Load() != 0 {
				t.Errorf("got %s with %d payments, want an unknown outcome with none", r.State, b.payments.Load())
			}
			if got := r.Record.Reason; !strings.Contains(got, "check the URL") || strings.Contains(got, "classified") {
				t.Errorf("got reason %q, want one that reports only the redirect", got)
			}
		})
	}
}

func TestHTTPClientLetsStepClassifyTheOutcome(t *testing.T) {
	t.Parallel()
	for path, c := range map[string]struct {
		down     bool
		want     store.State
		payments int32
	}{
		"pay/200": {want: paid, payments: 1},
		"402":     {want: declined},
		"pay/die": {want: inDoubt, payments: 1},
		"pay/201": {down: true, want: notStarted},
	} {
		onBothProtocols(t, path, func(t *testing.T, b *bank) {
			client := b.paymentClient()
			client.Transport.(*http.Transport).DialContext = b.dial
			b.refuses.Store(c.down)
			r := inStep(t, func(ctx context.Context) error {
				return sendKeyed(ctx, client, http.MethodPost, b.URL+"/"+path, strings.NewReader("4200"))
			})
			b.want(t, r.State, c.want, c.payments)
		})
	}
}
