package kafka_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// The lag of a partition is known although its records are fetched long before they are run.
func TestLagOfASlowWorker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			return first(ctx, nil, time.Second)
		}
		w := x.start()
		x.jobs(0, 10_000)
		time.Sleep(30 * time.Second)
		x.jobs(0, 10_000)
		time.Sleep(30 * time.Second)
		if p := w.source.Partitions()[0]; p.End != 20_000 {
			t.Errorf("got %+v, want it to end at 20000", p)
		}
	})
}
