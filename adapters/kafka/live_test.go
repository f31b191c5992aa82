package kafka_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// No restart mends a broker, and none is needed by a worker that rightly waits: whatever of these lasts for half an
// hour, liveness checks are content.
func TestLiveWhateverTheBrokerDoes(t *testing.T) {
	t.Parallel()
	group := []kmsg.Key{kmsg.Heartbeat, kmsg.JoinGroup, kmsg.SyncGroup, kmsg.FindCoordinator}
	for name, begins := range map[string]func(*team, *member){
		"cut off":            func(_ *team, m *member) { m.cable.Cut() },
		"fetches unanswered": func(x *team, _ *member) { x.mute(kmsg.Fetch) },
		"group unanswered":   func(x *team, _ *member) { x.mute(group...) },
		"nothing is answered": func(x *team, _ *member) {
			x.mute(append(group, kmsg.Fetch, kmsg.Metadata, kmsg.OffsetCommit, kmsg.ApiVersions)...)
		},
		"no partition left": func(x *team, _ *member) { x.start() },
		"long handlers": func(x *team, _ *member) {
			x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
				return first(ctx, nil, 40*time.Minute)
			}
			x.jobs(0, 100)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newTeam(t, 1)
				w := x.start()
				x.jobs(0, 10)
				x.await("the first are done", time.Minute, func() bool { return x.committed()[0] == 10 })
				begins(x, w)
				for minute := range 30 {
					time.Sleep(time.Minute)
					for _, m := range x.members {
						if h := m.worker.Health(); !h.Live() {
							t.Fatalf("minute %d: %v", minute, h.Stalled)
						}
					}
				}
			})
		})
	}
}

// A partition that cannot be read makes a worker unready for as long as that lasts, although the broker goes on
// answering for the others.
func TestUnreadablePartitionStaysInHealth(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 2)
		w := x.start()
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Fetch}, Topic: "jobs", Partitions: []int32{1},
			Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		time.Sleep(time.Minute)
		for second := range 600 {
			time.Sleep(time.Second)
			if h := w.worker.Health(); h.Ready() || !errors.Is(h.ReceiveErr, kerr.TopicAuthorizationFailed) {
				t.Fatalf("after %d s: ready %v, %v; want what is wrong with the partition",
					second, h.Ready(), h.ReceiveErr)
			}
		}
	})
}
