package consumer_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

const receiveTime = 10 * time.Millisecond

// throughput returns the messages a second of a consumer that works off a backlog.
func throughput(t *testing.T, workers int) (rate float64) {
	t.Helper()
	const messages = 1500
	inCloud(t, func(t *testing.T, r *rig) {
		r.sendMany("k", messages)
		r.cloud.server.Inject(awstest.Delay("ReceiveMessage", 0, receiveTime))
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		var handled atomic.Int64
		start := time.Now()
		handler := consumer.JSON(func(context.Context, *dedupe.Operation, struct{}) (bool, error) {
			elapse(time.Millisecond)
			if handled.Add(1) == messages {
				rate = messages / time.Since(start).Seconds()
				stop()
			}
			return true, nil
		})
		c, err := consumer.New("refund", r.cloud.source(), memory.New(), handler, consumer.Config{
			OnAbandoned: dedupe.Rerun, Workers: workers, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Run(ctx); err != nil {
			t.Fatal(err)
		}
		r.cloud.wantEmpty()
		if n := r.cloud.server.Count("ChangeMessageVisibilityBatch"); n > 0 {
			t.Errorf("%d calls handed messages back, want none", n)
		}
		t.Logf("%d workers: %.0f messages a second, %d receives", workers, rate, r.cloud.server.Count("ReceiveMessage"))
	})
	return rate
}

func TestUSR28_ThroughputGrowsWithWorkers(t *testing.T) {
	oneAtATime := 10 / receiveTime.Seconds() // at best
	few, some, many := throughput(t, 16), throughput(t, 64), throughput(t, 256)
	if some < 2.5*oneAtATime || some <= few || many <= some {
		t.Errorf("got %.0f, %.0f and %.0f messages a second, want growth and at least %.0f with 64 workers",
			few, some, many, 2.5*oneAtATime)
	}
}
