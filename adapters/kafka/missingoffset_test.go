package kafka_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// failOffsetFetches makes OffsetFetch requests fail for the given partitions, or for all partitions if none are given.
func (x *fixture) failOffsetFetches(partitions ...int32) (end func()) {
	return x.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: "jobs", Partitions: partitions,
		Err: kerr.TopicAuthorizationFailed, Count: -1,
	}).Remove
}

func TestPartitionResumesAfterOffsetFetchFailure(t *testing.T) {
	t.Parallel()
	for _, lasts := range []time.Duration{3 * time.Second, 12 * time.Second, 7 * time.Minute} {
		t.Run(lasts.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 2)
				end := x.failOffsetFetches(0)
				x.produceJobs(0, 1)
				x.produceJobs(1, 1)
				w := x.start()
				time.Sleep(lasts)
				h := w.worker.Health()
				if lasts > time.Minute && (h.Ready() || !errors.Is(h.ReceiveErr, kerr.TopicAuthorizationFailed)) {
					t.Errorf("got %v, want an unready worker that reports the authorization error", h.ReceiveErr)
				}
				if !h.Live() || x.ran()["p0-0"] != 0 || lasts > time.Minute && x.committed()[1] != 1 {
					t.Errorf("got %v and the effects %v, want only the other partition to advance", h.Stalled, x.ran())
				}
				end()
				x.await("the record has run", time.Minute, func() bool { return x.committed()[0] == 1 })
				x.await("the worker is ready", 2*time.Minute, func() bool { return w.worker.Health().Ready() })
			})
		})
	}
}

func TestOffsetFetchFailureInRebalanceBlocksOnlyNewPartition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		broker  *kversion.Versions
		options []kgo.Opt
	}{
		"2.8": {kversion.V2_8_0(), nil}, "classic": {kversion.Stable(), nil},
		"consumer": {kversion.Stable(), []kgo.Opt{kgo.ServerSideBalancer()}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 2, kfake.MaxVersions(c.broker))
				x.kafka.Options = append(x.kafka.Options, c.options...)
				stays, leaves := x.start(), x.start()
				time.Sleep(time.Minute)
				mine := stays.source.Partitions()[0].Partition
				x.produceJobs(1-mine, 5)
				time.Sleep(5 * time.Second)
				end := x.failOffsetFetches()
				leaves.stop()
				time.Sleep(time.Minute)
				x.batch(0, 1, 5)
				x.batch(1, 1, 5)
				x.await("the old partition advances", time.Minute, func() bool { return x.committed()[mine] == 5 })
				x.wantRanOnce(10)
				end()
				x.await("the new partition advances", time.Minute, func() bool { return x.committed()[1-mine] == 10 })
				stays.stop()
				if len(x.events) != 15 {
					t.Errorf("got %d deliveries, want 15: the partition should resume at its commit", len(x.events))
				}
			})
		})
	}
}

func TestDelayedOffsetFetchStillDetectsLogTruncation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 3)
		x.ShufflePartitionLeaders()
		x.batch(0, 1, 4)
		x.withAdmin(func(admin *kadm.Client) {
			var all kadm.Offsets
			all.AddOffset("jobs", 0, 5, 0) // The first leader had two more records.
			if err := admin.CommitAllOffsets(t.Context(), "g", all); err != nil {
				t.Fatal(err)
			}
		})
		end := x.failOffsetFetches()
		x.start()
		time.Sleep(time.Minute)
		end()
		x.await("all are done", time.Minute, func() bool { return x.committed()[0] == 7 })
		x.wantRanOnce(4)
	})
}
