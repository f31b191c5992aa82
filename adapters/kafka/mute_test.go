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

// mute makes the broker read requests and never answer them, until the end of the test.
func (b *broker) mute(keys ...kmsg.Key) {
	for _, key := range keys {
		b.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
			b.KeepControl()
			return nil, nil, true
		})
	}
}

// A broker that takes requests and never answers holds up neither the other keys, nor a worker that is to end; what it
// had not done is done by the next.
func TestMuteBrokerHoldsUpNothing(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string][]kmsg.Key{
		"produce": {kmsg.Produce}, "commit": {kmsg.OffsetCommit},
		"all of the group": {kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup, kmsg.JoinGroup},
		"all": {
			kmsg.Produce, kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup,
			kmsg.JoinGroup, kmsg.Fetch, kmsg.Metadata, kmsg.FindCoordinator,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newTeam(t, 1)
				w := x.start()
				x.jobs(0, 10)
				x.await("the first are done", time.Minute, func() bool { return x.committed()[0] == 10 })
				bad := job("b", "bad", 0)
				bad.Headers = nil
				x.produce(bad, job("c", "good", 0))
				x.mute(keys...)
				x.await("the other key is done", time.Minute, func() bool {
					return x.ran()["good"] == 1 || name == "all"
				})
				start := time.Now()
				w.stop()
				if took := time.Since(start); took > 35*time.Second {
					t.Errorf("the worker took %v to end, want at most 35 s", took)
				}
			})
		})
	}
}

// The drain has used most of the stop's time, so the last commit must not wait for as long as it usually may.
func TestStopEndsWellAfterALongDrainBesideAMuteBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x, free := newTeam(t, 2), make(chan struct{})
		x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p1-0" {
				<-free
			}
			return nil
		}
		w := x.start()
		x.jobs(1, 1)
		time.Sleep(time.Minute)
		x.mute(kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup)
		x.jobs(0, 10)
		time.Sleep(time.Second)
		w.cancel()
		<-w.over // The test fails if Run returns an error.
		close(free)
		time.Sleep(time.Minute)
	})
}

// A position that stands still is told of, again after as long, and no longer when it moves.
func TestPositionThatStandsStill(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 2)
		var told []stall
		x.kafka.Logger = onStall(func(p stall) { told = append(told, p) })
		free := make(chan struct{})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p1-3" {
				return first(ctx, free, time.Hour)
			}
			return nil
		}
		w := x.start()
		x.jobs(0, 10)
		x.jobs(1, 10)
		time.Sleep(10*time.Minute + 5*time.Second)
		close(free)
		time.Sleep(11 * time.Minute)
		w.stop() // it tells no more
		if len(told) != 2 || told[0].Topic != "jobs" || told[0].Partition != 1 ||
			told[0].Position != 3 || told[0].Open != 1 {
			t.Errorf("got %+v, want to be told twice of partition 1 at 3", told)
		}
	})
}

// Topics for dead letters are deleted and made anew too.
func TestDeadLetterTopicMadeAnew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.start()
		for i := range int64(2) {
			bad := job("b", "bad", 0)
			bad.Headers = nil
			x.produce(bad)
			x.await("it is dead-lettered", 5*time.Minute, func() bool {
				return x.committed()[0] == i+1 && x.PartitionInfo("dead", 0).HighWatermark == 1
			})
			if err := errors.Join(x.DeleteTopic("dead"), x.CreateTopic("dead", 1, nil)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A consumer that waits after a failed Receive is not paused: what stands still is told of although another partition
// cannot be read.
func TestPositionThatStandsStillBesideAFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 2)
		told := 0
		x.kafka.Logger = onStall(func(stall) { told++ })
		x.handle = func(context.Context, *dedupe.Operation, *queue.Message) error {
			return dedupe.RetryAfter(errors.New("later"), 3*time.Hour)
		}
		w := x.start()
		x.jobs(0, 1)
		time.Sleep(10 * time.Second)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Fetch}, Topic: "jobs", Partitions: []int32{1},
			Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		time.Sleep(31 * time.Minute)
		w.stop() // it tells no more
		if told < 5 {
			t.Errorf("told %d times in half an hour, want each 5 minutes", told)
		}
	})
}
