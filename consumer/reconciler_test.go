package consumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// scanned counts the pages of scans.
type scanned struct {
	*memory.Store

	pages atomic.Int64
}

func (s *scanned) List(ctx context.Context, q store.Query) (store.Listing, error) {
	if !q.Attention && !q.Relay && q.Of > 0 { // The check at the start has no segments.
		s.pages.Add(1)
	}
	return s.Store.List(ctx, q)
}

func TestOneScanServesAllRoutes(t *testing.T) {
	for name, work := range map[string]func(*testing.T, *consumer.Consumer){
		"Run": func(t *testing.T, c *consumer.Consumer) {
			t.Helper()
			defer workertest.StartWorker(t, c).Stop()
			elapse(time.Hour)
		},
		"Sweep": func(t *testing.T, c *consumer.Consumer) {
			t.Helper()
			if err := c.Sweep(t.Context()); err != nil {
				t.Error(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				table, refund := &scanned{Store: memory.New()}, &s.cfg.Routes[refundRoute]
				refund.Recovery = reconcile.LookUp(time.Minute, workertest.Finds(true, nil))
				payout := *refund
				payout.Operation = "payout"
				s.cfg.Store, s.cfg.Routes = table, append(s.cfg.Routes, payout)
				c, err := consumer.New(s.cfg)
				if err != nil {
					t.Fatal(err)
				}
				work(t, c)
				if got := table.pages.Load(); got < 256 || got > 257 {
					t.Errorf("got %d pages, want the 256 of one scan", got)
				}
			})
		})
	}
}
