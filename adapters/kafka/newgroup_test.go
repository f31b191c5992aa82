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

// commitFor commits an offset on partition 0 for a group that has no members.
func (x *fixture) commitFor(group string, offset int64) {
	x.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(x.kafka.Topic, 0, offset, -1)
	x.withAdmin(func(admin *kadm.Client) {
		x.await("the offset is committed", time.Minute, func() bool { // A new broker may still be loading its groups.
			return admin.CommitAllOffsets(x.t.Context(), group, offsets) == nil
		})
	})
}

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
		"a new group starts on a backlog that nobody read":   newGroupStartsOnUnreadBacklog,
		"a worker that was idle on its first run restarts":   idleWorkerRestarts,
		"another group's retry is dead-lettered":             otherGroupsRetryIsDeadLettered,
		"the default reconcile group includes the cluster":   reconcileGroupIncludesCluster,
		"a timestamp in microseconds is checked for its age": oldTimestampInMicrosecondsIsRejected,
		"another topic's dead letter never runs":             otherTopicsDeadLetterNeverRuns,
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
	old := "old-" + x.kafka.Group
	x.produceDated("paid", time.Now().Add(-time.Hour))
	x.produceDated("owed", time.Now())
	x.commitFor(old, 1)

	err := x.checkWorker(dedupe.AtMostOnce())
	if !errors.Is(err, queue.ErrMisconfigured) {
		t.Fatalf("got %v, want ErrMisconfigured", err)
	}
	for _, want := range []string{"the group " + old + " has", "copy its offsets", "--to-earliest"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q in it", err, want)
		}
	}
	basetest.Must(t, x.checkWorker(dedupe.AtLeastOnce())) // A repeatable job may run the old records again.
	basetest.WantEqual(t, "offsets committed by the checks", len(x.committed()), 0)

	x.commitFor(x.kafka.Group, 1)
	x.start()
	x.await("the new record has run", time.Minute, func() bool { return x.committed()[0] == 2 })
	x.wantRanOnce(1)
}

func newGroupStartsOnUnreadBacklog(t *testing.T, x *fixture) {
	x.produceDated("owed", time.Now().Add(-time.Hour))
	x.commitFor("idle-"+x.kafka.Group, 0)
	basetest.Must(t, x.checkWorker(dedupe.AtMostOnce()))
}

func idleWorkerRestarts(t *testing.T, x *fixture) {
	first := x.start()
	x.await("the start offset is committed", time.Minute, func() bool { return len(x.committed()) == 1 })
	first.stop()
	basetest.WantEqual(t, "the committed offset", x.committed()[0], 0)

	x.produceDated("owed", time.Now().Add(-time.Hour))
	x.commitFor("audit-"+x.kafka.Group, 1)
	x.start()
	x.await("the record has run", time.Minute, func() bool { return len(x.ran()) == 1 })
}

func TestNewGroupIsRefusedUnlessTheRecordsThatOthersReadAreRecent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		timestamp func() time.Time
		want      error
	}{
		"recent":          {time.Now, nil},
		"two minutes old": {func() time.Time { return time.Now().Add(-2 * time.Minute) }, queue.ErrMisconfigured},
		"in microseconds": {func() time.Time { return time.UnixMilli(time.Now().UnixMicro()) }, queue.ErrMisconfigured},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.produceDated("first", c.timestamp())
			x.commitFor("other", 1)
			if err := x.checkWorker(dedupe.AtMostOnce()); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}

func TestFailureToListGroupsDelaysOnlyANewGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		keys := []kmsg.Key{kmsg.ListGroups}
		fault := x.Fault(kfake.Fault{Keys: keys, Err: kerr.ClusterAuthorizationFailed, Count: -1})
		basetest.Must(t, x.checkWorker(dedupe.AtMostOnce()))
		fault.Remove()

		x.Fault(kfake.Fault{Keys: keys, Err: kerr.CoordinatorLoadInProgress, Count: -1})
		if err := x.checkWorker(dedupe.AtMostOnce()); err == nil || errors.Is(err, queue.ErrMisconfigured) {
			t.Errorf("got %v, want an error that the worker retries", err)
		}
		x.commitFor(x.kafka.Group, 0)
		basetest.Must(t, x.checkWorker(dedupe.AtMostOnce()))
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
