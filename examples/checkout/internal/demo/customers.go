package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/adapters/http/client"
	"github.com/claimonce/claimonce/internal/retry"
)

// customers do with package client what the page does with pay.js.
type customers struct {
	url     string
	http    http.Client
	visits  sync.WaitGroup
	waiting atomic.Int64

	mu       sync.Mutex
	receipts map[string][]string // by key: the id that each visit saw, or ""
	err      error               // why the first visit without a receipt ended
}

type payment struct {
	Status  string
	Receipt string
}

// visit pays in the background, after a delay.
func (c *customers) visit(ctx context.Context, delay time.Duration, key, card string) {
	c.waiting.Add(1)
	c.visits.Go(func() {
		defer c.waiting.Add(-1)
		retry.Sleep(ctx, delay)
		p, err := c.call(ctx, http.MethodPost, "/payments", key, fmt.Sprintf(`{"item":"coffee","card":%q}`, card))
		for err == nil && p.Status != "paid" && p.Status != "failed" && retry.Sleep(ctx, 2*time.Second) {
			p, err = c.call(ctx, http.MethodGet, "/payments/"+key, key, "")
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.receipts[key] = append(c.receipts[key], p.Receipt)
		if c.err == nil && ctx.Err() == nil {
			c.err = err
		}
	})
}

func (c *customers) call(ctx context.Context, method, path, key, body string) (p payment, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return p, err
	}
	req.Header.Set("Idempotency-Key", key)
	req.Header.Set("Cookie", customerCookie+"=buyer-of-"+key)
	resp, err := c.http.Do(req)
	if errors.Is(err, client.ErrUnknown) && retry.Sleep(ctx, time.Second) {
		return c.call(ctx, method, path, key, body)
	} else if err != nil {
		return p, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode/100 != 2 {
		return p, fmt.Errorf("%s %s: %s", method, path, resp.Status)
	}
	err = json.NewDecoder(resp.Body).Decode(&p)
	return p, err
}
