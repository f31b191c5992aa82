package kafka_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// produceDated produces a job with the given timestamp to partition 0.
func (x *fixture) produceDated(id string, at time.Time) {
	x.t.Helper()
	r := job(id, id, 0)
	r.Timestamp = at
	x.produce(r)
}

// commitFor commits an offset on the first partitions for a group that has no members.
func (x *fixture) commitFor(group string, offset int64, partitions int32) {
	x.t.Helper()
	var offsets kadm.Offsets
	for partition := range partitions {
		offsets.AddOffset(x.kafka.Topic, partition, offset, -1)
	}
	x.withAdmin(func(admin *kadm.Client) {
		x.await("the offset is committed", time.Minute, func() bool { // A new broker may still be loading its groups.
			return admin.CommitAllOffsets(x.t.Context(), group, offsets) == nil
		})
	})
}

// startGroupAtBeginning does what claimonce start-group does for a worker that must run old records.
func (x *fixture) startGroupAtBeginning(partitions int32) { x.commitFor(x.kafka.Group, 0, partitions) }

// checkWorker runs the startup check of a worker whose Job has the given recovery.
func (x *fixture) checkWorker(recovery dedupe.Recovery) error {
	x.t.Helper()
	source, handler := x.kafka.source(), consumer.Job(func(context.Context, any) error { return nil })
	worker, err := workertest.NewConsumer("job", source, x.store, handler, consumer.Config{Recovery: recovery})
	basetest.Must(x.t, err)
	defer func() { basetest.Must(x.t, source.Close(x.t.Context())) }()
	return worker.Check(x.t.Context())
}

// groupScenarios returns the tests that run both on the fake cluster and on Apache Kafka.
func groupScenarios() map[string]func(*testing.T, *fixture) {
	return map[string]func(*testing.T, *fixture){
		"a new group is refused until it has offsets":        newGroupIsRefusedUntilItHasOffsets,
		"a new group starts on a recent backlog":             newGroupStartsOnRecentBacklog,
		"a worker that was idle on its first run restarts":   idleWorkerRestarts,
		"another group's retry is dead-lettered":             otherGroupsRetryIsDeadLettered,
		"the default reconcile group includes the cluster":   reconcileGroupIncludesCluster,
		"a timestamp in microseconds is checked for its age": oldTimestampInMicrosecondsIsRejected,
		"another topic's dead letter never runs":             otherTopicsDeadLetterNeverRuns,
		"a refusal names a timestamp in the future":          refusalNamesFutureTimestamp,
		"a blocked key delays no other key":                  blockedKeyDelaysNoOtherKey,
		"retries run after a rollback that keeps the topic":  retriesRunAfterRollbackThatKeepsTheTopic,
		"a creation time keeps a rewind from paying again":   creationTimeKeepsRewindFromPayingAgain,
	}
}

func TestGroupScenarios(t *testing.T) {
	t.Parallel()
	for name, scenario := range groupScenarios() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				x.kafka.Retry = "retry"
				scenario(t, x)
			})
		})
	}
}

func newGroupIsRefusedUntilItHasOffsets(t *testing.T, x *fixture) {
	x.produceDated("paid", time.Now().Add(-2*time.Hour)) // The old consumer has left no offsets.
	x.produceDated("owed", time.Now())

	err := x.checkWorker(dedupe.AtMostOnce())
	if !errors.Is(err, queue.ErrMisconfigured) {
		t.Fatalf("got %v, want ErrMisconfigured", err)
	}
	for _, want := range []string{"claimonce start-group", "--copy-from", "--at beginning"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q in it", err, want)
		}
	}
	basetest.Must(t, x.checkWorker(dedupe.AtLeastOnce())) // A repeatable job may run the old records again.
	basetest.WantEqual(t, "offsets committed by the checks", len(x.committed()), 0)

	x.commitFor(x.kafka.Group, 1, 1)
	x.start()
	x.await("the new record has run", time.Minute, func() bool { return x.committed()[0] == 2 })
	x.wantRanOnce(1)
}

func refusalNamesFutureTimestamp(t *testing.T, x *fixture) {
	x.produceDated("due", time.Now().Add(2*time.Hour))
	err := x.checkWorker(dedupe.AtMostOnce())
	if !errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), "in the future") ||
		strings.Contains(err.Error(), "hour old") {
		t.Errorf("got %v, want ErrMisconfigured because of a timestamp in the future", err)
	}
}

func newGroupStartsOnRecentBacklog(t *testing.T, x *fixture) {
	x.produceDated("owed", time.Now().Add(-30*time.Minute))
	x.commitFor("audit-"+x.kafka.Group, 1, 1)
	basetest.Must(t, x.checkWorker(dedupe.AtMostOnce()))
}

func idleWorkerRestarts(t *testing.T, x *fixture) {
	first := x.start()
	x.await("the start offset is committed", time.Minute, func() bool { return len(x.committed()) == 1 })
	first.stop()
	basetest.WantEqual(t, "the committed offset", x.committed()[0], 0)

	x.produceDated("owed", time.Now().Add(-2*time.Hour))
	x.start()
	x.await("the record has run", time.Minute, func() bool { return len(x.ran()) == 1 })
}

func TestNewGroupIsRefusedUnlessAllRecordsAreRecent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		timestamp func() time.Time
		want      error
	}{
		"59 minutes old":  {func() time.Time { return time.Now().Add(-59 * time.Minute) }, nil},
		"61 minutes old":  {func() time.Time { return time.Now().Add(-61 * time.Minute) }, queue.ErrMisconfigured},
		"in microseconds": {func() time.Time { return time.UnixMilli(time.Now().UnixMicro()) }, queue.ErrMisconfigured},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.produceDated("first", c.timestamp())
			if err := x.checkWorker(dedupe.AtMostOnce()); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}

// An empty partition has no recent record, so the client asks for its end offset, which has moved by then.
func TestFirstRecordThatArrivesDuringTheCheckIsNotOld(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		var askedByTime bool
		x.ControlKey(kmsg.ListOffsets.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			if askedByTime {
				x.DropControl()
				x.SleepControl(func() { x.produceJobs(0, 1) })
			}
			list, ok := r.(*kmsg.ListOffsetsRequest)
			askedByTime = ok && list.Topics[0].Partitions[0].Timestamp > 0
			return nil, nil, false
		})
		basetest.Must(t, x.checkWorker(dedupe.AtMostOnce()))
	})
}

func TestFailingLeaderDelaysOnlyANewGroup(t *testing.T) {
	t.Parallel()
	for _, failure := range []*kerr.Error{kerr.LeaderNotAvailable, kerr.UnknownTopicOrPartition} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Err: failure, Count: -1})
			if err := x.checkWorker(dedupe.AtMostOnce()); err == nil || errors.Is(err, queue.ErrMisconfigured) {
				t.Errorf("got %v, want an error that the worker retries", err)
			}
			x.startGroupAtBeginning(1)
			basetest.Must(t, x.checkWorker(dedupe.AtMostOnce()))
		})
	}
}

// The offsets show the operator tools which topics the group reads.
func TestJobWorkerCommitsStartOffsetsOfItsEmptyTopics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.kafka.Retry = "retry"
		source := x.kafka.source()
		defer func() { basetest.Must(t, source.Close(t.Context())) }()
		basetest.Must(t, source.Check(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		_, _ = source.Receive(ctx, 1)
		basetest.WantEqual(t, "topics with offsets", len(x.GroupInfo(x.kafka.Group).Commits), 2)
	})
}

func TestStartOffsetSkipsDeletedRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 3)
		var before kadm.Offsets
		before.AddOffset(x.kafka.Topic, 0, 3, -1)
		x.withAdmin(func(admin *kadm.Client) {
			_, err := admin.DeleteRecords(t.Context(), before)
			basetest.Must(t, err)
		})
		x.start()
		x.await("the start offset is committed", time.Minute, func() bool { return x.committed()[0] == 3 })
	})
}

func reconcileGroupIncludesCluster(t *testing.T, x *fixture) {
	var cluster string
	x.withAdmin(func(admin *kadm.Client) {
		meta, err := admin.BrokerMetadata(t.Context())
		basetest.Must(t, err)
		cluster = meta.Cluster
	})
	x.produceJobs(0, 1)
	x.start()
	x.await("the record is settled", time.Minute, func() bool { return x.committed()[0] == 1 })
	rec, err := x.store.Load(t.Context(), dedupe.Key{Operation: "job", ID: "p0-0"})
	basetest.Must(t, err)
	basetest.WantEqual(t, "the stored group", rec.Recovery.ReconcileGroup,
		"the topic "+x.kafka.Topic+" in the group "+x.kafka.Group+" of the cluster "+cluster)
}
