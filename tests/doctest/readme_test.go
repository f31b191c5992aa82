package doctest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestLookupPaysOnceWhenProviderNeverResponds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var bank fakebank.Provider
		var requests atomic.Int32
		refund := func(_ context.Context, key string, _ int) (string, error) {
			if requests.Add(1) > 1 { // The first request is lost.
				_, _ = bank.Pay(key, "order-17")
			}
			return "", errors.New("timeout")
		}
		find := func(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
			return "re_1", bank.HasPaid(q.DownstreamKey), nil
		}
		// Assume that a request takes effect within two minutes, if at all.
		recovery := reconcile.Lookup(2*time.Minute, find)

		q := memqueue.New(memqueue.Config{})
		m := memqueue.Message{Attributes: map[string]string{"Idempotency-Key": "order-17"}, Body: []byte("4200")}
		q.Send(m, m)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour) // The resend waits for an hour.
		defer cancel()
		err := consumer.Run(ctx, consumer.Config{
			Operation: "refund", Source: q.Source(), Store: memstore.New(),
			Handler: consumer.Call(refund), Recovery: recovery,
		})
		if err != nil {
			t.Fatal(err)
		}
		if left := q.Len() + len(q.DeadLetters()); requests.Load() != 2 || left != 0 {
			t.Errorf("got %d requests and %d unacked messages, want 2 (one lost, one paid) and 0",
				requests.Load(), left)
		}
	})
}
