package clients_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/go-retryablehttp"
	"github.com/stripe/stripe-go/v85"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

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
	for name, first := range map[string]http.HandlerFunc{"500": status(500), "429": status(429), "cut": cut} {
		onBothProtocols(t, name, func(t *testing.T, protocol int) {
			wantNoRetry(t, func() (*bank, call) {
				b := newBank(t, protocol, first)
				return b, func(ctx context.Context) error { return post(ctx, retrying(b.Client()), b.URL) }
			})
		})
		onBothProtocols(t, name+", without the cancellation", func(t *testing.T, protocol int) {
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
		"a gateway's 502": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "", http.StatusBadGateway) },
		"cut":             cut,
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

// A client of x/oauth2 fetches its tokens with the context that it was made with.
func TestOAuthTokenFromTheProvidersHost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		madeWith func(step context.Context) context.Context
		want     store.State
		payments int32
	}{
		"another context":    {func(context.Context) context.Context { return t.Context() }, completed, 1},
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

// The guide names these gaps. If one closes, change the guide.
func TestWhatIsNotProtected(t *testing.T) {
	t.Parallel()
	for name, contextOf := range map[string]func(step context.Context) context.Context{
		"another context":   func(context.Context) context.Context { return t.Context() },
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
	t.Run("a redirect to another host", func(t *testing.T) {
		t.Parallel()
		other := newBank(t, 1, nil)
		b := newBank(t, 1, status(307, "Location", other.URL))
		got := guarded(t, func(ctx context.Context) error { return post(ctx, b.Client(), b.URL) })
		b.want(t, got, completed, 1)
		other.want(t, got, completed, 1)
	})
}
