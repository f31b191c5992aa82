package kafka_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// If the record waited in the worker, the broker would delete it, and a crash would then lose the payment.
func TestRecordWhoseLookupIsDueAfterItsRetentionLeavesItsTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const retention, left = 4 * time.Hour, 20 * time.Minute
		x := newFixture(t, 1)
		x.store = workertest.NewStore()
		x.setRetention(retention)
		x.cfg.Recovery = reconcile.Lookup(2*left, func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, nil
		})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			_, err := dedupe.Step(ctx, op, "job", func(context.Context, string) (string, error) {
				return "", errors.New("timeout")
			})
			return err
		}
		x.start()
		time.Sleep(20 * time.Second)
		x.produceDated("k", time.Now().Add(left-retention))
		time.Sleep(left)
		basetest.WantEqual(t, "dead letters", len(x.dead()), 1)
	})
}
