package fakebank

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"
)

// ServeHTTP implements [http.Handler]:
//
//	POST /payments          a Payment          200 a Receipt, 402 declined, 410 voided, 503 down
//	GET  /payments?key=K                       200 the Receipts for the key, or all Receipts if key is omitted
//	POST /voids             {"key": "…"}       200 the key's earlier Receipts, 501 if voiding is unsupported
//	GET  /late                                 200 the number of late requests still in transit
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method + " " + r.URL.Path {
	case "POST /payments":
		var pay Payment
		if !decodePayment(w, r, &pay) {
			return
		}
		got, err := p.handlePaymentRequest(r.Context(), pay)
		respond(w, got, err)
	case "GET /payments":
		respond(w, p.paymentsByKey(r.URL.Query().Get("key")), nil)
	case "POST /voids":
		var pay Payment
		if !decodePayment(w, r, &pay) {
			return
		}
		got, err := p.voidKey(pay.Key)
		respond(w, got, err)
	case "GET /late":
		respond(w, p.delayedRequestCount(), nil)
	default:
		http.NotFound(w, r)
	}
}

func decodePayment(w http.ResponseWriter, r *http.Request, pay *Payment) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(pay)
	if err == nil && pay.Key == "" {
		err = errors.New("a key is required")
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return false
	}
	return true
}

// errorStatuses returns the mapping between HTTP status codes and errors that the server and the client share.
func errorStatuses() map[int]error {
	return map[int]error{
		http.StatusPaymentRequired:    ErrDeclined,
		http.StatusGone:               ErrVoided,
		http.StatusServiceUnavailable: ErrDown,
		http.StatusNotImplemented:     ErrVoidUnsupported,
	}
}

func respond(w http.ResponseWriter, v any, err error) {
	if errors.Is(err, errResponseLost) {
		panic(http.ErrAbortHandler) // drops the connection
	}
	for status, known := range errorStatuses() {
		if errors.Is(err, known) {
			http.Error(w, err.Error(), status)
			return
		}
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // This fails only if the client has disconnected.
}

// Client calls a [Provider]. It never retries, and is safe for concurrent use.
type Client struct {
	url  string
	http *http.Client
}

// NewClient returns a client with the given timeout. A nil transport means http.DefaultTransport.
func NewClient(endpoint string, timeout time.Duration, transport http.RoundTripper) *Client {
	return &Client{strings.TrimSuffix(endpoint, "/"), &http.Client{
		Timeout: timeout, Transport: transport,
		// Don't follow redirects. The payment may already have been made, and a dial error at the redirect target would
		// make it look as if the request had never been sent.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Pay requests a payment. ErrDown, ErrDeclined and ErrVoided mean that this request did not move any money. After any
// other error, the payment may or may not have been made.
func (c *Client) Pay(ctx context.Context, p Payment) (Receipt, error) {
	var got Receipt
	err := c.call(ctx, http.MethodPost, "/payments", p, &got)
	return got, err
}

// Find returns the payments made with the given key, or all payments if key is empty.
func (c *Client) Find(ctx context.Context, key string) ([]Receipt, error) {
	var got []Receipt
	err := c.call(ctx, http.MethodGet, "/payments?key="+url.QueryEscape(key), nil, &got)
	return got, err
}

// Void tells the provider to reject all future requests with the given key, and returns any payments already made with
// it.
func (c *Client) Void(ctx context.Context, key string) ([]Receipt, error) {
	var got []Receipt
	err := c.call(ctx, http.MethodPost, "/voids", Payment{Key: key}, &got)
	return got, err
}

// CountDelayedRequests returns the number of requests still in transit, so that callers can wait for them to arrive. A
// real provider could not report this.
func (c *Client) CountDelayedRequests(ctx context.Context) (n int, err error) {
	err = c.call(ctx, http.MethodGet, "/late", nil, &n)
	return n, err
}

func (c *Client) call(ctx context.Context, method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	req.GetBody = nil // Prevent net/http from resending a request that may move money.
	res, err := c.http.Do(req)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return fmt.Errorf("%w: %w", ErrDown, err) // With no retries or redirects, a dial error means nothing was sent.
	}
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	defer func() { _ = res.Body.Close() }()
	if known := errorStatuses()[res.StatusCode]; known != nil {
		return known
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, 16<<20))
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d: %s", res.StatusCode, strings.TrimSpace(string(text)))
	}
	if err == nil {
		err = json.Unmarshal(text, out)
	}
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	return nil
}

// InMemoryTransport returns an in-memory transport for tests that use a fake clock. The provider continues to process a
// request even if the client disconnects.
func InMemoryTransport(p *Provider) http.RoundTripper { return inMemoryTransport{p} }

type inMemoryTransport struct{ server http.Handler }

var errDropped = errors.New("the connection was dropped")

// RoundTrip implements [http.RoundTripper].
func (im inMemoryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	responded := make(chan *http.Response, 1)
	go func() {
		defer func() {
			if recover() != nil { // http.ErrAbortHandler
				close(responded)
			}
		}()
		rec := httptest.NewRecorder()
		im.server.ServeHTTP(rec, r)
		responded <- rec.Result()
	}()
	select {
	case res, ok := <-responded:
		if !ok {
			return nil, errDropped
		}
		return res, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}
