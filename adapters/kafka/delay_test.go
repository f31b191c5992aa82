package kafka_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

func TestUSR13_DelaySurvivesItsWorker(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]func(*team, *member) *member{
		"restart": func(x *team, old *member) *member { old.stop(); return x.start() },
		"crash":   func(x *team, old *member) *member { old.kill(); return x.start() },
		"rolling": func(x *team, old *member) *member {
			defer old.stop()
			defer time.Sleep(5 * time.Second)
			return x.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x, opens := newTeam(t, 2), time.Now().Add(2*time.Minute)
				x.kafka.Options = append(x.kafka.Options, kgo.SessionTimeout(6*time.Second))
				var early atomic.Int32
				x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
					if left := time.Until(opens); left > 0 && op.Key().ID != "other" {
						early.Add(1)
						return dedupe.RetryAfter(errors.New("closed"), left)
					}
					return nil
				}
				x.jobs(0, 2)
				x.jobs(1, 2)
				w := x.start()
				for range 3 {
					time.Sleep(15 * time.Second)
					w = replace(x, w)
				}
				x.produce(job("other", "other", 0))
				x.await("another key runs meanwhile", 30*time.Second, func() bool { return x.ran()["other"] == 1 })
				time.Sleep(time.Until(opens) + 2*time.Second)
				x.once(5)
				if got := early.Load(); got != 4 {
					t.Errorf("got %d attempts before the delay ended, want the first of each of 4 jobs", got)
				}
			})
		})
	}
}
