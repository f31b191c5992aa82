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
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A topic is deleted and made anew under a worker that still has records of the old one to do. Brokers before Kafka 4.2
// would take their position for one of the new topic.
func TestTopicMadeAnewKeepsNoOldPosition(t *testing.T) {
	t.Parallel()
	for name, version := range map[string]*kversion.Versions{"3.9": kversion.V3_9_0(), "latest": kversion.Stable()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newTeam(t, 1, kfake.MaxVersions(version))
				x.cfg.Workers = 1
				x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
					return first(ctx, nil, 50*time.Millisecond)
				}
				w := x.start()
				x.jobs(0, 1000)
				x.await("some are done", time.Minute, func() bool { return x.committed()[0] > 100 })
				if err := errors.Join(x.DeleteTopic("jobs"), x.CreateTopic("jobs", 1, nil)); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				w.stop()
				before := len(x.ran())
				x.batch(0, 1, 200)
				x.start()
				x.await("the new ones are done", time.Minute, func() bool { return x.committed()[0] == 200 })
				x.once(before + 200)
			})
		})
	}
}

// Before Kafka 3.1 a fetch names a topic by its name, so that the worker reads on in the new one: what it does there
// counts.
func TestTopicMadeAnewIsReadOnByOldBrokers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 2, kfake.MaxVersions(kversion.V2_8_0()))
		x.start()
		both := func(n int64) func() bool {
			return func() bool { return x.committed()[0] == n && x.committed()[1] == n }
		}
		x.jobs(0, 300)
		x.jobs(1, 300)
		x.await("all are done", time.Minute, both(300))
		if err := errors.Join(x.DeleteTopic("jobs"), x.CreateTopic("jobs", 2, nil)); err != nil {
			t.Fatal(err)
		}
		x.batch(0, 1, 200)
		x.batch(1, 1, 200)
		x.await("the new ones are done", time.Minute, both(200))
		second := x.start() // partitions change their owner, and come back
		time.Sleep(time.Minute)
		second.stop()
		x.batch(0, 2, 100)
		x.batch(1, 2, 100)
		x.await("and those after a rebalance", time.Minute, both(300))
	})
}

// A broker that does not speak of a topic for a while does not make it another one.
func TestTopicThatTheBrokerIsSilentAboutIsStillThere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1, kfake.MaxVersions(kversion.V3_9_0()))
		x.start()
		x.jobs(0, 100)
		x.await("all are done", time.Minute, func() bool { return x.committed()[0] == 100 })
		x.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			x.KeepControl()
			asked, ok := req.(*kmsg.MetadataRequest)
			if !ok || !asked.IncludeTopicAuthorizedOperations {
				return nil, nil, false
			}
			resp := asked.ResponseKind().(*kmsg.MetadataResponse) //nolint:forcetypeassert // it is
			for _, topic := range asked.Topics {
				one := kmsg.NewMetadataResponseTopic()
				one.Topic, one.ErrorCode = topic.Topic, kerr.TopicAuthorizationFailed.Code
				resp.Topics = append(resp.Topics, one)
			}
			return resp, nil, true
		})
		x.batch(0, 1, 100)
		x.await("the others are done", time.Minute, func() bool { return x.committed()[0] == 200 })
	})
}
