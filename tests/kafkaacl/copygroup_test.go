//go:build integration

package kafkaacl_test

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// addOldGroup returns a group that has the given offset and that the worker may describe, and the command to copy it.
func (s *fixture) addOldGroup(offset int64) (group, command string) {
	group = s.group + "-old"
	acl := kadm.NewACLs().Allow("User:worker").AllowHosts("*").Operations(kadm.OpDescribe).Groups(group)
	created, err := s.admin.CreateACLs(s.t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
	basetest.Must(s.t, err)
	basetest.Must(s.t, created[0].Err)
	var offsets kadm.Offsets
	offsets.AddOffset(s.topic, 0, offset, -1)
	s.await("the offset is committed", func() bool {
		return s.admin.CommitAllOffsets(s.t.Context(), group, offsets) == nil
	})
	return group, "start-group --yes --group " + s.group + " --copy-from " + group
}

func TestOffsetBeyondTheEndIsNotCopied(t *testing.T) {
	s := newFixture(t)
	s.produceOld(0, "paid", "owed")
	_, command := s.addOldGroup(5000)
	s.run("worker", command, exitIncomplete, "which ends at 2")
}

func TestGroupIsCopiedOnlyAfterItsRetriesHaveRun(t *testing.T) {
	s := newFixture(t)
	s.produceOld(0, "order-1")
	old, command := s.addOldGroup(0)
	startOldWorker := func() (stop func()) {
		const longEnoughForRetryTopic = 65 * time.Second
		worker, err := consumer.New(consumer.Config{
			Operation: "refund", Store: dynamo.Table("claimonce"), Handler: consumer.Job(s.refund),
			Recovery: dedupe.AtLeastOnce(), Backoff: longEnoughForRetryTopic,
			Source: kafka.Topic(s.topic, kafka.Config{
				Brokers: addresses("CLAIMONCE_KAFKA_BROKERS"), Group: old, DeadLetter: s.deadLetters, Retry: s.retries,
			}),
		})
		basetest.Must(t, err)
		return s.runInBackground(worker)
	}
	awaitRetryOffset := func(offset int64) {
		s.await("the old group has committed the retry topic", func() bool {
			commits, _ := s.admin.FetchOffsets(t.Context(), old)
			commit, ok := commits.Lookup(s.retries, 0)
			return ok && commit.At == offset
		})
	}
	stop := startOldWorker()
	s.awaitRecords(s.retries, 1)
	awaitRetryOffset(0)
	stop()
	withRetries := command + " --topic " + s.retries
	s.run("worker", command, exitIncomplete, "a lag of 1 in its retry topic")
	s.run("worker", withRetries, exitIncomplete, "a lag of 1 in its retry topic")

	s.providerIsUp.Store(true)
	stop = startOldWorker()
	awaitRetryOffset(1)
	stop()
	s.run("worker", withRetries, 0, "keys are stored: 0")

	s.produceOld(0, "order-2")
	s.runInBackground(s.newPayer(s.workerConfig()))
	s.awaitCommit(0, 2)
	basetest.WantEqual(t, "payments", s.payments.Load(), 2)
	ends, err := s.admin.ListEndOffsets(t.Context(), s.deadLetters)
	basetest.Must(t, err)
	basetest.WantEqual(t, "dead letters", ends[s.deadLetters][0].Offset, 0)
}

func TestActiveStreamsGroupIsNotCopied(t *testing.T) {
	s := newFixture(t)
	s.produceOld(0, "paid", "owed")
	old, command := s.addOldGroup(1)
	join := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	join.Group, join.MemberID, join.ProcessID = old, rand.Text(), new(rand.Text())
	join.RebalanceTimeoutMillis = 60_000
	join.ActiveTasks, join.StandbyTasks, join.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
	join.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
			{SubtopologyID: "0", SourceTopics: []string{s.topic}},
		},
	}
	versions := kversion.Stable() // By default, the client doesn't send this request.
	versions.SetMaxKeyVersion(join.Key(), 0)
	joined, err := join.RequestWith(t.Context(), s.newClient(kgo.MaxVersions(versions)).Broker(1))
	basetest.Must(t, err)
	basetest.Must(t, kerr.ErrorForCode(joined.ErrorCode))
	s.run("worker", command, exitIncomplete, "may still be active")
}
