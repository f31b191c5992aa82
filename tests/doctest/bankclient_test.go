package doctest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

// This file runs the bank's client of docs/providers.md. Each wrong version must do the harm that the page says.

type BankClient struct {
	URL  string
	HTTP *http.Client
}

func NewBankClient(url string) *BankClient {
	return &BankClient{URL: url, HTTP: &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

func (c *BankClient) Refund(ctx context.Context, key string, r Refund) (string, error) {
	body := fmt.Appendf(nil, `{"reference":%q,"cents":%d}`, key, r.Cents)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL+"/refunds", bytes.NewReader(body))
	if err != nil {
		return "", dedupe.NotCommitted(err) // No request has left.
	}
	resp, err := c.HTTP.Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
	}
	if err := provider.Error(ctx, resp, err); err != nil {
		return "", err
	}
	id := resp.Header.Get("Refund-Id")
	if id == "" { // A gateway's maintenance page can have the status 200 too.
		return "", errors.New("the bank's response has no refund id")
	}
	return id, nil
}

// retryOnce repeats a request after a 5xx, as many SDKs do.
type retryOnce struct{ next http.RoundTripper }

func (r retryOnce) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.next.RoundTrip(req)
	if err != nil || resp.StatusCode < http.StatusInternalServerError {
		return resp, err
	}
	_ = resp.Body.Close()
	again := req.Clone(req.Context())
	again.Body, err = req.GetBody()
	if err != nil {
		return nil, err
	}
	return r.next.RoundTrip(again)
}

// serveBank starts a bank that counts the requests for refunds, and gives respond the number of each.
func serveBank(t *testing.T, respond func(w http.ResponseWriter, n int32)) (*BankClient, *atomic.Int32) {
	t.Helper()
	requests := new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refunds" {
			w.Header().Set("Refund-Id", "re_1")
			respond(w, requests.Add(1))
		}
	}))
	t.Cleanup(server.Close)
	bank := NewBankClient(server.URL)
	bank.HTTP.Transport = retryOnce{server.Client().Transport}
	return bank, requests
}

func paysAlways(http.ResponseWriter, int32) {}

func paysAndFailsOnce(w http.ResponseWriter, n int32) {
	if n == 1 {
		w.WriteHeader(http.StatusBadGateway)
	}
}

func endOfRefund(t *testing.T, refund func(context.Context, string, Refund) (string, error)) consumertest.Status {
	t.Helper()
	cfg := consumer.Config{Operation: "refund", Handler: consumer.Call(refund), Recovery: dedupe.AtMostOnce()}
	return consumertest.New(t).Run(cfg, refundMessage)
}

func TestRetryOfTheClientPaysTwiceOnlyWithoutTheStepsContext(t *testing.T) {
	t.Parallel()
	bank, paid := serveBank(t, paysAndFailsOnce)
	if end := endOfRefund(t, bank.Refund); end != consumertest.Unknown || paid.Load() != 1 {
		t.Errorf("with the step's context: got %s with %d refunds, want unknown with 1", end, paid.Load())
	}

	bank, paid = serveBank(t, paysAndFailsOnce)
	unrelated := t.Context() // Like context.Background, it doesn't come from the step.
	endOfRefund(t, func(_ context.Context, key string, r Refund) (string, error) {
		return bank.Refund(unrelated, key, r) // Wrong: this context is not the step's.
	})
	if paid.Load() != 2 {
		t.Errorf("with another context: got %d refunds, want 2", paid.Load())
	}
}

func TestMaintenancePageIsNoRefund(t *testing.T) {
	t.Parallel()
	elsewhere, _ := serveBank(t, paysAlways)
	for name, gateway := range map[string]func(http.ResponseWriter, int32){
		"a 200 without an id": func(w http.ResponseWriter, _ int32) { w.Header().Del("Refund-Id") },
		"a 307 to another host": func(w http.ResponseWriter, _ int32) {
			w.Header().Set("Location", elsewhere.URL+"/refunds")
			w.WriteHeader(http.StatusTemporaryRedirect)
		},
	} {
		bank, _ := serveBank(t, gateway)
		if end := endOfRefund(t, bank.Refund); end != consumertest.Unknown {
			t.Errorf("%s: got %s, want unknown", name, end)
		}
	}
}

func TestDeclineWithStatus200CountsAsPaidWithoutAClassifier(t *testing.T) {
	t.Parallel()
	bank, _ := serveBank(t, func(w http.ResponseWriter, _ int32) {
		_ = json.NewEncoder(w).Encode(map[string]string{"code": "REFUSED"})
	})
	if end := endOfRefund(t, bank.Refund); end != consumertest.Completed {
		t.Errorf("got %s, want completed", end)
	}
}

func TestMarkedTimeoutOfYourOwnPaysTwice(t *testing.T) {
	t.Parallel()
	bank, paid := serveBank(t, paysAlways)
	var late []func()
	// The first call stands for a breaker that stops waiting during the dial. Its request leaves after the step.
	withBreaker := func(ctx context.Context, key string, r Refund) (string, error) {
		if len(late) > 0 {
			return bank.Refund(ctx, key, r)
		}
		late = append(late, func() { _, _ = bank.Refund(context.WithoutCancel(ctx), key, r) })
		return "", errBreakerTimeout
	}
	end := endOfRefund(t, func(ctx context.Context, key string, r Refund) (string, error) {
		id, err := withBreaker(ctx, key, r)
		if errors.Is(err, errBreakerTimeout) {
			return "", dedupe.Unavailable(err) // Wrong: the request may still leave.
		}
		return id, err
	})
	late[0]()
	if end != consumertest.Completed || paid.Load() != 2 {
		t.Errorf("got %s with %d refunds, want completed with 2", end, paid.Load())
	}
}

var errBreakerTimeout = errors.New("the bank is slow")

func TestDeadlineOnTheRequestPaysOnce(t *testing.T) {
	t.Parallel()
	bank, paid := serveBank(t, paysAlways)
	end := endOfRefund(t, func(ctx context.Context, key string, r Refund) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		return bank.Refund(ctx, key, r)
	})
	if end != consumertest.Completed || paid.Load() != 1 {
		t.Errorf("got %s with %d refunds, want completed with 1", end, paid.Load())
	}
}

func TestTokenWithoutReadOnlyStopsTheRefund(t *testing.T) {
	t.Parallel()
	bank, paid := serveBank(t, paysAlways)
	login := func(ctx context.Context) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL+"/token", http.NoBody)
		if err != nil {
			return "", err
		}
		resp, err := bank.HTTP.Do(req)
		if err != nil {
			return "", err
		}
		return "token", resp.Body.Close()
	}
	pay := func(ctx context.Context, _, key string) (string, error) { return bank.Refund(ctx, key, Refund{}) }
	end := endOfRefund(t, func(ctx context.Context, key string, _ Refund) (string, error) {
		token, err := login(ctx)
		if err != nil {
			return "", err
		}
		return pay(ctx, token, key)
	})
	if end != consumertest.Unknown || paid.Load() != 0 {
		t.Errorf("got %s with %d refunds, want unknown with 0", end, paid.Load())
	}
}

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
		if err := postKeyed(t, client, bank.URL+"/pay"); paid.Load() != 1 || engine.IsMarkedRetryable(err) {
			t.Errorf("a provider that %s: got %d payments and %v, want one and no retry", name, paid.Load(), err)
		}
		bank.Close()
	}
	if err := postKeyed(t, new(http.Client), deadHost); !engine.IsMarkedRetryable(err) {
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
	deduper := dedupetest.NewClient(t, dedupetest.NewMapStore(), dedupe.AtMostOnce(), dedupe.Config{})
	dedupetest.ClaimAndRunHandler(t, deduper, func(ctx context.Context, op *dedupe.Operation) error {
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
