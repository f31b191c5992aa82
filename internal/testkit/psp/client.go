package psp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Client calls a [Provider]. It never retries, and is safe for concurrent use.
type Client struct {
	url  string
	http *http.Client
}

// NewClient returns a client with the given timeout. A nil transport means http.DefaultTransport.
func NewClient(endpoint string, timeout time.Duration, transport http.RoundTripper) *Client {
	return &Client{strings.TrimSuffix(endpoint, "/"), &http.Client{
		Timeout: timeout, Transport: transport,
		// A redirect may follow a payment. If its target refused the connection, the request would seem unsent.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Pay requests a payment. ErrDown, ErrDeclined and ErrVoided mean this request moved no money. After any other error it
// may have.
func (c *Client) Pay(ctx context.Context, p Payment) (Receipt, error) {
	var got Receipt
	err := c.call(ctx, http.MethodPost, "/payments", p, &got)
	return got, err
}

// Find lists the payments under a key, or all payments if key is empty.
func (c *Client) Find(ctx context.Context, key string) ([]Receipt, error) {
	var got []Receipt
	err := c.call(ctx, http.MethodGet, "/payments?key="+url.QueryEscape(key), nil, &got)
	return got, err
}

// Void makes the provider refuse a key for ever, and lists what was paid under it before.
func (c *Client) Void(ctx context.Context, key string) ([]Receipt, error) {
	var got []Receipt
	err := c.call(ctx, http.MethodPost, "/voids", Payment{Key: key}, &got)
	return got, err
}

// OnTheirWay counts the requests still in transit, so that callers can wait for them. No real provider knows this.
func (c *Client) OnTheirWay(ctx context.Context) (n int, err error) {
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
	req.GetBody = nil // a request that may move money is never sent twice by the HTTP client
	res, err := c.http.Do(req)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return fmt.Errorf("%w: %w", ErrDown, err) // This client neither repeats nor redirects, so nothing was sent.
	}
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	defer func() { _ = res.Body.Close() }()
	if known := statuses()[res.StatusCode]; known != nil {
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
