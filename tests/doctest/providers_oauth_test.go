package doctest_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
)

func sendWithOAuth(tokenURL, clientID, secret string) func(*http.Request) (*http.Response, error) {
	login := clientcredentials.Config{TokenURL: tokenURL, ClientID: clientID, ClientSecret: secret}
	client := provider.NewHTTPClient()
	var cached atomic.Pointer[oauth2.Token]
	return func(req *http.Request) (resp *http.Response, err error) {
		token := cached.Load()
		if !token.Valid() {
			ctx := context.WithValue(provider.ReadOnly(req.Context()), oauth2.HTTPClient, client)
			if token, err = login.Token(ctx); err != nil {
				return nil, dedupe.Unavailable(dedupe.NotCommitted(err)) // The payment was not yet requested.
			}
			cached.Store(token)
		}
		token.SetAuthHeader(req)
		if resp, err = client.Do(req); err == nil && resp.StatusCode == http.StatusUnauthorized {
			cached.CompareAndSwap(token, nil) // The next attempt logs in again.
		}
		return resp, err
	}
}

// An oauthBank numbers its tokens from 1.
type oauthBank struct {
	cutLogins, revoked int32 // how many logins lose their connection, and how many of the tokens are rejected
	declines           bool

	logins, payments atomic.Int32
}

func (b *oauthBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var token int32
	_, _ = fmt.Sscanf(r.Header.Get("Authorization"), "Bearer %d", &token)
	switch {
	case r.URL.Path == "/token":
		if token = b.logins.Add(1); token <= b.cutLogins {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token":"%d","expires_in":3600}`, token)
	case token <= b.revoked:
		w.WriteHeader(http.StatusUnauthorized)
	case b.declines:
		w.WriteHeader(http.StatusPaymentRequired)
	default:
		b.payments.Add(1)
	}
}

// Under AtMostOnce, a blocked request or a doubtful error would leave the refund unknown.
func TestOAuthLoginNeverLeavesARefundUnknown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		bank             *oauthBank
		want             consumertest.Status
		logins, payments int32
	}{
		"a shared token":          {&oauthBank{}, consumertest.Completed, 1, 2},
		"a broken login":          {&oauthBank{cutLogins: 4}, consumertest.Completed, 5, 2},
		"a revoked token":         {&oauthBank{revoked: 1}, consumertest.Completed, 2, 2},
		"a decline after a login": {&oauthBank{declines: true}, consumertest.DeadLettered, 1, 0},
	} {
		server := httptest.NewServer(c.bank)
		t.Cleanup(server.Close)
		send := sendWithOAuth(server.URL+"/token", "shop", "secret") //nolint:bodyclose // It returns a function.
		refund := func(ctx context.Context, _ string, _ Refund) (string, error) {
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL+"/refunds", http.NoBody)
			if err != nil {
				return "", err
			}
			resp, err := send(req)
			if err == nil {
				defer func() { _ = resp.Body.Close() }()
			}
			return "re_1", provider.Error(ctx, resp, err)
		}
		cfg := consumer.Config{Operation: "refund", Handler: consumer.Call(refund), Recovery: dedupe.AtMostOnce()}
		for range 2 {
			if got := consumertest.New(t).Run(cfg, refundMessage); got != c.want {
				t.Errorf("%s: got %s, want %s", name, got, c.want)
			}
		}
		logins, payments := c.bank.logins.Load(), c.bank.payments.Load()
		if logins != c.logins || payments != c.payments {
			t.Errorf("%s: got %d logins and %d payments, want %d and %d", name, logins, payments, c.logins, c.payments)
		}
	}
}
