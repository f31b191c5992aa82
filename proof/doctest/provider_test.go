package doctest_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

func newProviderClient() *http.Client {
	transport := &http.Transport{DisableKeepAlives: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(true) // HTTP/1 repeats a request only on a reused connection.
	return &http.Client{
		Transport: transport, Timeout: 30 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func callProvider(client *http.Client, req *http.Request) (*http.Response, error) {
	res, err := client.Do(req)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return nil, dedupe.Unavailable(err) // Only with this client: nothing was sent.
	}
	return res, err
}

// With net/http's usual client, each of these providers pays twice, or pays and then seems to be down.
func TestAdviceOnRefusedConnectionsNeverPaysTwice(t *testing.T) {
	t.Parallel()
	for name, afterPaying := range map[string]func(net.Listener, http.ResponseWriter, *http.Request){
		"drops the connection": func(net.Listener, http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"dies": func(l net.Listener, _ http.ResponseWriter, _ *http.Request) {
			_ = l.Close()
			panic(http.ErrAbortHandler)
		},
		"redirects to a dead host": func(_ net.Listener, w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, deadHost, http.StatusSeeOther)
		},
	} {
		var paid atomic.Int32
		provider := httptest.NewUnstartedServer(nil)
		provider.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/pay" {
				paid.Add(1)
				afterPaying(provider.Listener, w, r)
			}
		})
		provider.Start()
		client := newProviderClient()
		if err := postKeyed(t.Context(), client, provider.URL+"/earlier"); err != nil {
			t.Fatal(err)
		}
		if err := postKeyed(t.Context(), client, provider.URL+"/pay"); paid.Load() != 1 || engine.AsksForRetry(err) {
			t.Errorf("a provider that %s: got %d payments and %v, want one and no retry", name, paid.Load(), err)
		}
		provider.Close()
	}
	if err := postKeyed(t.Context(), newProviderClient(), deadHost); !engine.AsksForRetry(err) {
		t.Errorf("a provider that is down: got %v, want Unavailable", err)
	}
}

// deadHost has a port that no test is given.
const deadHost = "http://127.0.0.1:1"

func postKeyed(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Idempotency-Key", "refund-77")
	res, err := callProvider(client, req)
	if err != nil {
		return err
	}
	return res.Body.Close()
}
