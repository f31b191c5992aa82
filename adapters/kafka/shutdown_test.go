package kafka_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// Kafka has no receive limit, so only the attempts could run out.
func TestLongJobSurvivesMoreShutdownsThanItHasAttempts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.cfg.MaxAttempts = 2
		var runs atomic.Int32
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			runs.Add(1)
			return workertest.SleepContext(ctx, time.Minute)
		}
		x.produceJobs(0, 1)
		for deploy := range int32(4) {
			w := x.start()
			x.await("the job has started", time.Minute, func() bool { return runs.Load() > deploy })
			w.stop()
		}
		x.start()
		x.await("the job is done", 2*time.Minute, func() bool { return x.committed()[0] == 1 })
		x.wantRanOnce(1)
		if dead := x.dead(); len(dead) > 0 {
			t.Errorf("got %d dead letters, want none", len(dead))
		}
	})
}
