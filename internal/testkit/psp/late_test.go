package psp_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/psp"
)

const (
	limit = 500 * time.Millisecond // of the client
	hold  = 10 * time.Second
)

// inBubble has a provider that holds longer than its client waits.
func inBubble(t *testing.T, kind psp.Kind, f func(t *testing.T, p *psp.Provider, c *psp.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p, err := psp.Open(psp.Config{Kind: kind, Hold: hold})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = p.Close() }()
		f(t, p, psp.NewClient("http://provider.invalid", limit, psp.Wire(p)))
	})
}

// givesUp pays, and wants to be told nothing within the client's own limit.
func givesUp(t *testing.T, c *psp.Client, key, reference string) {
	t.Helper()
	before := time.Now()
	_, err := c.Pay(t.Context(), pay(key, reference))
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the end of the client's patience", err)
	}
	for _, sure := range []error{psp.ErrDown, psp.ErrDeclined, psp.ErrVoided} {
		if errors.Is(err, sure) {
			t.Errorf("an open outcome is told as %v", err)
		}
	}
	if took := time.Since(before); took != limit {
		t.Errorf("the client waited %v, want %v", took, limit)
	}
}

func wantCharges(t *testing.T, when string, p *psp.Provider, n int) {
	t.Helper()
	if got := len(p.Ledger()); got != n {
		t.Errorf("%s: %d charges, want %d", when, got, n)
	}
}

// The provider charges, and its answer comes when nobody waits for it any more.
func TestTimeoutAfterTheCharge(t *testing.T) {
	t.Parallel()
	inBubble(t, psp.Plain, func(t *testing.T, p *psp.Provider, c *psp.Client) {
		givesUp(t, c, "k", "ref_timeout")
		wantCharges(t, "when the client has given up", p, 1)
	})
}

// The request is on its way for longer than the client waits, and then charges. The next one is not late.
func TestLateCharge(t *testing.T) {
	t.Parallel()
	inBubble(t, psp.Voids, func(t *testing.T, p *psp.Provider, c *psp.Client) {
		givesUp(t, c, "k", "ref_late")
		wantCharges(t, "when the client has given up", p, 0)
		if n, err := c.OnTheirWay(t.Context()); err != nil || n != 1 {
			t.Errorf("%d requests are on their way, %v; want 1", n, err)
		}
		time.Sleep(hold - limit)
		synctest.Wait()
		wantCharges(t, "when the request has arrived", p, 1)
		if n, err := c.OnTheirWay(t.Context()); err != nil || n != 0 {
			t.Errorf("%d requests are on their way, %v; want none", n, err)
		}
		if _, err := c.Pay(t.Context(), pay("k", "ref_late")); err != nil {
			t.Errorf("the second request: %v", err)
		}
	})
}

// A key that is voided while its request is on its way is never charged.
func TestLateChargeOfAVoidedKey(t *testing.T) {
	t.Parallel()
	inBubble(t, psp.Voids, func(t *testing.T, p *psp.Provider, c *psp.Client) {
		givesUp(t, c, "k", "ref_late")
		if paid, err := c.Void(t.Context(), "k"); err != nil || len(paid) != 0 {
			t.Errorf("voiding: %v, %v", paid, err)
		}
		time.Sleep(hold)
		synctest.Wait()
		wantCharges(t, "when the request has arrived", p, 0)
	})
}

// What a look-up saw too early does not stay true: it is what the maximum latency is for.
func TestLateChargeAfterALookUp(t *testing.T) {
	t.Parallel()
	inBubble(t, psp.Plain, func(t *testing.T, p *psp.Provider, c *psp.Client) {
		givesUp(t, c, "k", "ref_late")
		if paid, err := c.Find(t.Context(), "k"); err != nil || len(paid) != 0 {
			t.Errorf("looking up: %v, %v", paid, err)
		}
		time.Sleep(hold)
		synctest.Wait()
		wantCharges(t, "when the request has arrived", p, 1)
	})
}

// A request that gets lost is not answered either.
func TestLostIsNotAnswered(t *testing.T) {
	t.Parallel()
	inBubble(t, psp.Plain, func(t *testing.T, p *psp.Provider, c *psp.Client) {
		givesUp(t, c, "k", "ref_lost")
		time.Sleep(hold)
		synctest.Wait()
		wantCharges(t, "later", p, 0)
	})
}
