package clients_test

import (
	"context"
	"net"
	"net/http"
	"syscall"
	"testing"

	"github.com/stripe/stripe-go/v85"

	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store"
)

// provider.Error needs the transport's own error, so an SDK must keep it through all its retries.
func TestRefusedConnectionIsNoDoubt(t *testing.T) {
	t.Parallel()
	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	client := &http.Client{Transport: &http.Transport{DialContext: refuse}}
	cfg := awsConfig(nil)
	cfg.HTTPClient = client
	payments := stripe.NewClient("sk_test_x", stripe.WithBackends(stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		HTTPClient: client, LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
	})))
	for name, pay := range map[string]call{
		"go-retryablehttp": func(ctx context.Context) error { return post(ctx, retrying(client), "https://bank.test") },
		"the AWS SDK":      func(ctx context.Context) error { return provider.Error(ctx, nil, purge(cfg)(ctx)) },
		"stripe-go": func(ctx context.Context) error {
			_, err := payments.V1Refunds.Create(ctx, &stripe.RefundCreateParams{Charge: new("ch_1")})
			return provider.Error(ctx, nil, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := guarded(t, pay); got != store.StateRetryable {
				t.Errorf("got %v, want %v", got, store.StateRetryable)
			}
		})
	}
}
