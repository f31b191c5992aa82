package clients_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-retryablehttp"
	"github.com/stripe/stripe-go/v85"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

func retrying(client *http.Client) *http.Client {
	r := retryablehttp.NewClient()
	r.HTTPClient = client
	r.Logger = nil
	r.RetryWaitMin, r.RetryWaitMax = time.Millisecond, time.Millisecond
	return r.StandardClient()
}

func TestRetryableHTTPPaysOnce(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]http.HandlerFunc{"500": status(500), "429": status(429), "dropped": cut} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			wantNoRetry(t, func() (*bank, call) {
				b := newBank(t, protocol, first)
				return b, func(ctx context.Context) error { return post(ctx, retrying(b.Client()), b.URL) }
			})
		})
		onBothProtocols(t, name+", with context.WithoutCancel", func(t *testing.T, protocol int) {
			wantNoRetry(t, func() (*bank, call) {
				b := newBank(t, protocol, first)
				return b, func(ctx context.Context) error {
					return post(context.WithoutCancel(ctx), retrying(b.Client()), b.URL)
				}
			})
		})
	}
}

func TestStripePaysOnce(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]http.HandlerFunc{
		"502 from a gateway": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "", http.StatusBadGateway) },
		"dropped":            cut,
	} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			wantNoRetry(t, func() (*bank, call) {
				b := newBank(t, protocol, first)
				backends := stripe.NewBackendsWithConfig(&stripe.BackendConfig{
					URL: &b.URL, HTTPClient: b.Client(), LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
				})
				client := stripe.NewClient("sk_test_x", stripe.WithBackends(backends))
				return b, func(ctx context.Context) error {
					_, err := client.V1Refunds.Create(ctx, &stripe.RefundCreateParams{Charge: new("ch_1")})
					return err
				}
			})
		})
	}
}

// stripe-go treats any JSON object that arrives with status 200 as a successful refund.
func TestStripeRedirectToStatusPageLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	onBothProtocols(t, "302", func(t *testing.T, protocol int) {
		page := newBank(t, protocol, respond(`{"status": "maintenance"}`))
		b := newBank(t, protocol, status(302, "Location", page.URL))
		backends := stripe.NewBackendsWithConfig(&stripe.BackendConfig{URL: &b.URL, HTTPClient: b.Client()})
		client := stripe.NewClient("sk_test_x", stripe.WithBackends(backends))
		got := guarded(t, func(ctx context.Context) error {
			_, err := client.V1Refunds.Create(ctx, &stripe.RefundCreateParams{Charge: new("ch_1")})
			return err
		})
		b.want(t, got, unknown, 1)
	})
}

// provider.NewHTTPClient has a CheckRedirect that returns a custom error. If it returned http.ErrUseLastResponse,
// stripe-go would report the redirect as a success.
func TestRejectedStripeRedirectLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	b := newBank(t, 1, status(302, "Location", "/maintenance"))
	rejecting := b.Client()
	rejecting.CheckRedirect = func(*http.Request, []*http.Request) error { return errors.New("unexpected redirect") }
	backends := stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		URL: &b.URL, HTTPClient: rejecting, MaxNetworkRetries: new(int64(0)),
	})
	client := stripe.NewClient("sk_test_x", stripe.WithBackends(backends))
	got := guarded(t, func(ctx context.Context) error {
		_, err := client.V1Refunds.Create(ctx, &stripe.RefundCreateParams{Charge: new("ch_1")})
		return err
	})
	b.want(t, got, unknown, 1)
}

// docs/providers.md recommends fetching the x/oauth2 token explicitly, as this test does.
func TestFailedOAuthLoginLeavesOperationRetryable(t *testing.T) {
	t.Parallel()
	b := newBank(t, 1, nil)
	b.routes.HandleFunc("/wrong-secret", status(401))
	b.routes.HandleFunc("/cut", cut)
	var cached atomic.Pointer[oauth2.Token]
	refund := func(ctx context.Context, login clientcredentials.Config) (string, error) {
		token, err := oauth2.ReuseTokenSource(cached.Load(), login.TokenSource(provider.ReadOnly(ctx))).Token()
		if err != nil {
			return "", dedupe.Unavailable(dedupe.NotCommitted(err))
		}
		cached.Store(token) // All steps share the cached token.
		return "id", post(ctx, b.Client(), b.URL)
	}
	for _, c := range []struct {
		path string
		want store.State
	}{
		{"/wrong-secret", store.StateRetryable},
		{"/cut", store.StateRetryable},
		{"/token", completed},
		{"/cut", completed}, // The token is cached.
	} {
		got := guarded(t, func(ctx context.Context) error {
			ctx = context.WithValue(ctx, oauth2.HTTPClient, b.Client())
			_, err := refund(ctx, clientcredentials.Config{TokenURL: b.URL + c.path})
			return err
		})
		if got != c.want {
			t.Errorf("%s: got %v, want %v", c.path, got, c.want)
		}
	}
}

// An x/oauth2 client fetches tokens with the context that it was created with, not with the request's context.
func TestOAuthLoginOnProviderHostBlocksPaymentWithStepContext(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		madeWith func(step context.Context) context.Context
		want     store.State
		payments int32
	}{
		"unrelated context":  {func(context.Context) context.Context { return t.Context() }, completed, 1},
		"provider.ReadOnly":  {provider.ReadOnly, completed, 1},
		"the step's context": {func(step context.Context) context.Context { return step }, unknown, 0},
	} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			b := newBank(t, protocol, nil)
			login := clientcredentials.Config{TokenURL: b.URL + "/token"}
			got := guarded(t, func(ctx context.Context) error {
				client := login.Client(context.WithValue(c.madeWith(ctx), oauth2.HTTPClient, b.Client()))
				return post(ctx, client, b.URL)
			})
			b.want(t, got, c.want, c.payments)
		})
	}
}

// Unless AuthStyle is set, x/oauth2 sends the client secret in a header first and, if that fails, retries with the
// secret in the form body.
func TestOAuthStyleDetectionIsBlockedUnlessReadOnly(t *testing.T) {
	t.Parallel()
	same := func(step context.Context) context.Context { return step }
	for name, c := range map[string]struct {
		style    oauth2.AuthStyle
		madeWith func(step context.Context) context.Context
		want     store.State
		payments int32
	}{
		"no workaround":      {oauth2.AuthStyleAutoDetect, same, unknown, 0},
		"explicit AuthStyle": {oauth2.AuthStyleInParams, same, unknown, 0},
		"provider.ReadOnly":  {oauth2.AuthStyleAutoDetect, provider.ReadOnly, completed, 1},
	} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			b, login := newBank(t, protocol, nil), newBank(t, protocol, nil)
			login.routes.HandleFunc("/form", func(w http.ResponseWriter, r *http.Request) {
				if r.FormValue("client_secret") == "" {
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				respond(`{"access_token": "t", "expires_in": 3600}`)(w, r)
			})
			cfg := clientcredentials.Config{TokenURL: login.URL + "/form", ClientSecret: "s", AuthStyle: c.style}
			got := guarded(t, func(ctx context.Context) error {
				return post(ctx, cfg.Client(context.WithValue(c.madeWith(ctx), oauth2.HTTPClient, b.Client())), b.URL)
			})
			b.want(t, got, c.want, c.payments)
		})
	}
}

// A digestTransport answers a digest authentication challenge and caches it for later requests, as
// github.com/icholy/digest does.
type digestTransport struct {
	next      http.RoundTripper
	challenge string
}

func (d *digestTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	send := func() (*http.Response, error) {
		try := r.Clone(r.Context())
		try.Body, _ = r.GetBody()
		try.Header.Set("Authorization", d.challenge)
		return d.next.RoundTrip(try)
	}
	resp, err := send()
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return resp, err
	}
	_ = resp.Body.Close()
	d.challenge = resp.Header.Get("WWW-Authenticate")
	return send()
}

func TestDigestChallengeMustBeFetchedWithReadOnly(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		readFirst bool
		want      store.State
		payments  int32
	}{"no workaround": {false, unknown, 0}, "read-only request first": {true, completed, 1}} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			b := newBank(t, protocol, nil)
			b.routes.HandleFunc("/digest/{what}", func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") == "" {
					status(401, "WWW-Authenticate", `Digest realm="bank", nonce="n"`)(w, r)
				} else if r.PathValue("what") == "pay" {
					b.payments.Add(1)
				}
			})
			client := &http.Client{Transport: &digestTransport{next: b.Client().Transport}}
			got := guarded(t, func(ctx context.Context) error {
				if c.readFirst {
					if err := post(provider.ReadOnly(ctx), client, b.URL+"/digest/balance"); err != nil {
						return err
					}
				}
				return post(ctx, client, b.URL+"/digest/pay")
			})
			b.want(t, got, c.want, c.payments)
		})
	}
}

// These are known gaps in the protection against hidden HTTP retries. If you close one that docs/providers.md
// describes, update the guide.
func TestRequestsThatBypassRetryGuardPayTwice(t *testing.T) {
	t.Parallel()
	for name, contextOf := range map[string]func(step context.Context) context.Context{
		"unrelated context": func(context.Context) context.Context { return t.Context() },
		"provider.ReadOnly": provider.ReadOnly,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBank(t, 1, status(500))
			got := guarded(t, func(ctx context.Context) error {
				return post(contextOf(ctx), retrying(b.Client()), b.URL)
			})
			b.want(t, got, completed, 2)
		})
	}
	onBothProtocols(t, "http.ClientConn", func(t *testing.T, protocol int) {
		b := newBank(t, protocol, status(500))
		transport := b.Client().Transport.(*http.Transport)
		conn, err := transport.NewClientConn(t.Context(), "https", b.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		got := guarded(t, func(ctx context.Context) error {
			return post(ctx, retrying(&http.Client{Transport: conn}), b.URL)
		})
		_ = conn.Close()
		b.want(t, got, completed, 2)
	})
	t.Run("a retry after the step", func(t *testing.T) {
		t.Parallel()
		b := newBank(t, 1, status(500))
		var pay func() error
		got := guarded(t, func(ctx context.Context) error {
			pay = func() error { return post(context.WithoutCancel(ctx), b.Client(), b.URL) }
			return pay()
		})
		_ = pay()
		b.want(t, got, unknown, 2)
	})
}

func TestRedirectToAnotherHostIsBlocked(t *testing.T) {
	t.Parallel()
	other := newBank(t, 1, nil)
	b := newBank(t, 1, status(307, "Location", other.URL))
	got := guarded(t, func(ctx context.Context) error { return post(ctx, b.Client(), b.URL) })
	b.want(t, got, unknown, 1)
	other.want(t, got, unknown, 0)
}
