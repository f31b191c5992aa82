package kafka_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
)

// minCloseTime is the minimum time that a worker allows for closing its source.
const minCloseTime = 5 * time.Second

// sourceWithUnackedRecords returns a source that has received one record from each of two partitions, and a function
// that acks both.
func (x *fixture) sourceWithUnackedRecords() (s *kafka.Source, ack func()) {
	x.t.Helper()
	x.produceJobs(0, 1)
	x.produceJobs(1, 1)
	s, err := x.kafka.checked(x.t.Context())
	if err != nil {
		x.t.Fatal(err)
	}
	held := takeAll(x.t, s)
	return s, func() {
		for _, m := range held {
			if err := s.Ack(x.t.Context(), m); err != nil {
				x.t.Error(err)
			}
		}
	}
}

func closeAfterLongDrain(t *testing.T, s *kafka.Source) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), minCloseTime)
	defer cancel()
	if err := s.Close(ctx); err != nil {
		t.Errorf("got %v, want no error, because a lost commit only causes duplicate deliveries", err)
	}
}

// With client metrics enabled, which is the default, a closing client waits up to a second for the broker to accept its
// final report.
func TestCloseReturnsInTimeWhenMetricsPushHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		x.kafka.Options = []kgo.Opt{kgo.Dialer(x.dial)}
		s, ack := x.sourceWithUnackedRecords()
		x.produce(job("bad", "bad", 0))
		if err := s.DeadLetter(t.Context(), takeAll(t, s)[0], queue.Settlement{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		x.mute(kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup, kmsg.PushTelemetry)
		ack()
		closeAfterLongDrain(t, s)
	})
}

// The commit made during the rebalance holds the lock that the final commit needs.
func TestCloseReturnsInTimeWhenRebalanceCommitHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		s, ack := x.sourceWithUnackedRecords()
		x.start()
		time.Sleep(8 * time.Second) // The rebalance is now waiting for the unacked record.
		x.mute(kmsg.OffsetCommit)
		leaves := x.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.LeaveGroup}, Observe: true, Count: -1})
		ack()
		synctest.Wait()
		closeAfterLongDrain(t, s)
		if leaves.Hits() == 0 {
			t.Error("no LeaveGroup request was sent")
		}
	})
}

// franz-go does not leave the group until the rebalance finishes. Unless the source sends LeaveGroup itself, the other
// members have to wait for its session to expire.
func TestCloseLeavesGroupAfterCommitTimesOutDuringRebalance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		s, ack := x.sourceWithUnackedRecords()
		x.mute(kmsg.JoinGroup, kmsg.OffsetCommit)
		x.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.RebalanceInProgress, Count: 1})
		time.Sleep(5 * time.Second)
		var left atomic.Bool
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.LeaveGroup}, Observe: true, Count: -1,
			When: func(kmsg.Request) bool { left.Store(true); return true },
		})
		ack()
		closeAfterLongDrain(t, s)
		if !left.Load() {
			t.Error("no LeaveGroup request was sent")
		}
	})
}

// franz-go sends its LeaveGroup request on the same connection that the commit is blocking.
func TestCloseLeavesTheGroupAfterAHangingCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		s, ack := x.sourceWithUnackedRecords()
		x.mute(kmsg.OffsetCommit)
		ack()
		time.Sleep(2 * time.Second)
		closeAfterLongDrain(t, s)
		if n := len(x.GroupInfo("g").Members); n != 0 {
			t.Errorf("got %d members, want none", n)
		}
	})
}
