package doctest_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestLookupPaysOnceWhenProviderNeverResponds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		provider := &silentProvider{paid: map[string]string{}}
		find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
			id, err = provider.FindRefund(ctx, q.DownstreamKey) // returns "" if there is no such refund
			return id, id != "", err
		}
		// Assume that a request takes effect within two minutes, if at all.
		recovery := reconcile.Lookup(2*time.Minute, find)

		q := memqueue.New(memqueue.Config{})
		m := memqueue.Message{Attributes: map[string]string{"Idempotency-Key": "order-17"}, Body: []byte("4200")}
		q.Send(m, m)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := consumer.Run(ctx, consumer.Config{
			Operation: "refund", Source: q.Source(), Store: memstore.New(),
			Handler: consumer.Call(provider.refund), Recovery: recovery,
		})
		if err != nil {
			t.Fatal(err)
		}
		if left := q.Len() + len(q.DeadLetters()); provider.requests != 2 || left != 0 {
			t.Errorf("got %d requests and %d unacked messages, want 2 (one lost, one paid) and 0",
				provider.requests, left)
		}
	})
}

// silentProvider drops the first request and pays all later ones, but always returns a timeout error.
type silentProvider struct {
	mu       sync.Mutex
	requests int
	paid     map[string]string
}

func (p *silentProvider) refund(_ context.Context, key string, _ int) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests++
	if p.requests > 1 {
		p.paid[key] = "re_1"
	}
	return "", errors.New("timeout")
}

func (p *silentProvider) FindRefund(_ context.Context, key string) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.paid[key], nil
}
