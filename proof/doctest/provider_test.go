package doctest_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// Outside a step, net/http's usual client makes each of these providers pay twice, or pay and then seem to be down.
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
		bank := httptest.NewUnstartedServer(nil)
		bank.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/pay" {
				paid.Add(1)
				afterPaying(bank.Listener, w, r)
			}
		})
		bank.Start()
		client := bank.Client()
		if err := postKeyed(t, client, bank.URL+"/earlier"); err != nil {
			t.Fatal(err)
		}
		if err := postKeyed(t, client, bank.URL+"/pay"); paid.Load() != 1 || engine.AsksForRetry(err) {
			t.Errorf("a provider that %s: got %d payments and %v, want one and no retry", name, paid.Load(), err)
		}
		bank.Close()
	}
	if err := postKeyed(t, new(http.Client), deadHost); !engine.AsksForRetry(err) {
		t.Errorf("a provider that is down: got %v, want Unavailable", err)
	}
}

// deadHost has a port that no test is given.
const deadHost = "http://127.0.0.1:1"

// postKeyed makes one request in a step, and returns the step's error.
func postKeyed(t *testing.T, client *http.Client, url string) (stepErr error) {
	req, err := http.NewRequest(http.MethodPost, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	l := ledgertest.NewLedger(t, ledgertest.NewRegister(), dedupe.AtMostOnce(), dedupe.Config{})
	ledgertest.InHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
		_, stepErr = dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
			req.Header.Set("Idempotency-Key", key)
			resp, err := client.Do(req.WithContext(ctx))
			if err == nil {
				defer resp.Body.Close()
			}
			if err := provider.Error(ctx, resp, err); err != nil {
				return "", err
			}
			return "re_1", nil
		})
		return stepErr
	})
	return stepErr
}
