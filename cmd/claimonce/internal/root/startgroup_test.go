package root_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/groupstart"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// An oldTopic is the topic "refunds", whose first two partitions have three old records each. The third is empty.
type oldTopic struct {
	*harness

	client          *kgo.Client
	brokers         string
	doctor, command string // command lacks the position
}

func withOldTopic(t *testing.T, f func(*testing.T, oldTopic)) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		topics := []kfake.Opt{kfake.SeedTopics(3, "refunds", "refunds.retry", "refunds.dead")}
		client, brokers := openCluster(h, topics, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		o := oldTopic{
			h, client, brokers, "doctor --group shop " + onKafka + brokers,
			"start-group --topic refunds --group shop --brokers " + brokers,
		}
		for i := range int32(6) {
			o.produce("refunds", i%2)
		}
		f(t, o)
	})
}

func (o oldTopic) produce(topic string, partition int32) {
	record := &kgo.Record{Topic: topic, Partition: partition, Timestamp: time.Now().Add(-2 * time.Hour)}
	basetest.Must(o.t, o.client.ProduceSync(o.t.Context(), record).FirstErr())
}

// produceRetry writes a retry of the group "old".
func (o oldTopic) produceRetry(partition int32) {
	retry := &kgo.Record{Topic: "refunds.retry", Partition: partition, Headers: []kgo.RecordHeader{
		{Key: deadletter.AttributeGroup, Value: []byte("old")},
		{Key: deadletter.AttributeDueAt, Value: []byte("2026-01-31T12:00:00.000Z")},
	}}
	basetest.Must(o.t, o.client.ProduceSync(o.t.Context(), retry).FirstErr())
}

// returnNoRecordsFor answers fetches as a broker does when its read from tiered storage times out.
func (o oldTopic) returnNoRecordsFor(d time.Duration) {
	until := time.Now().Add(d)
	o.cluster.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		o.cluster.KeepControl()
		topic, resp := r.(*kmsg.FetchRequest).Topics[0], r.ResponseKind().(*kmsg.FetchResponse)
		p := kmsg.NewFetchResponseTopicPartition()
		p.Partition, p.HighWatermark, p.LastStableOffset = topic.Partitions[0].Partition, 1, 1
		resp.Topics = []kmsg.FetchResponseTopic{
			{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}},
		}
		return resp, nil, time.Now().Before(until)
	})
}

// commit commits an offset for each of the topic's first partitions, with the group's name as its metadata.
func (o oldTopic) commit(group, topic string, offsets ...int64) {
	var commits kadm.Offsets
	for i, at := range offsets {
		commits.Add(kadm.Offset{Topic: topic, Partition: int32(i), At: at, LeaderEpoch: -1, Metadata: group})
	}
	basetest.Must(o.t, kadm.NewClient(o.client).CommitAllOffsets(o.t.Context(), group, commits))
}

func (o oldTopic) wantOffsets(want string) {
	o.t.Helper()
	commits, _ := kadm.NewClient(o.client).FetchOffsets(o.t.Context(), "shop")
	var got []string
	for _, commit := range commits.Sorted() {
		got = append(got, fmt.Sprint(commit.At, commit.Metadata))
	}
	basetest.WantEqual(o.t, "the group's offsets and metadata", fmt.Sprint(got), want)
}

func (o oldTopic) loseLastPartition() {
	o.cluster.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.ListOffsets}, Partitions: []int32{2}, Err: kerr.LeaderNotAvailable, Count: -1,
	})
}

// join adds a member to a group until leave is called.
func (o oldTopic) join(group string, options ...kgo.Opt) (leave func()) {
	member, err := kgo.NewClient(append(append(options, o.kafka...), kgo.SeedBrokers(o.brokers),
		kgo.ConsumerGroup(group), kgo.ConsumeTopics("refunds"), kgo.DisableAutoCommit())...)
	basetest.Must(o.t, err)
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	basetest.Must(o.t, member.PollFetches(ctx).Err())
	o.t.Cleanup(member.Close)
	return member.Close
}

func TestCommandInTheRefusalOfANewGroupStartsIt(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		command := regexp.MustCompile("`claimonce (.*)`").FindStringSubmatch(o.exec(o.doctor, exitFailed))[1]
		wantTexts(t, o.exec(command, exitUsage), "only if no other consumer has done this work")
		preview := o.exec(command+" --at beginning", 0)
		wantTexts(t, preview, "never run: 0", "keys are stored: 6")
		o.wantOffsets("[]")
		o.exec(nextCommand(t, preview), 0)
		o.wantOffsets("[0 0 0]")
		o.exec(o.doctor, 0)
	})
}

func TestStartGroupAtTheEndNeverMovesItsOffsetsLater(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		o.wantText(o.command+" --at end --json", `"partition":1,"offset":3,"skipped":3,"unread":0`)
		o.wantText(o.command+" --at end --yes", "never run: 6")
		o.wantText(o.command+" --at end --yes", "already has these offsets")
		o.produce("refunds", 0)
		for _, position := range []string{"beginning", "end"} {
			wantTexts(t, o.exec(o.command+" --yes --at "+position, exitRejected), "has already started")
		}
		o.wantOffsets("[3 3 0]")
	})
}

func TestStartGroupCopiesAllOffsetsOrNone(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		command := o.command + " --copy-from old --yes"
		wantTexts(t, o.exec(command, exitRejected), "the group old has no offsets")
		o.commit("old", "refunds", 2)
		wantTexts(t, o.exec(command, exitRejected), "no offset for refunds/1")
		o.wantOffsets("[]")

		o.commit("old", "refunds", 2, 3)
		o.commit("old", "refunds.retry", 0)
		o.wantText(command, "also has offsets for refunds.retry", "never run: 5")
		o.wantOffsets("[2old 3old 0]")
	})
}

func TestStartGroupRefusesToCopyAnOffsetBeyondTheEnd(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		o.commit("old", "refunds", 3, 4)
		wantTexts(t, o.exec(o.command+" --copy-from old --yes", exitRejected), "4 for refunds/1, which ends at 3")
		o.wantOffsets("[]")
	})
}

func TestStartGroupRefusesToCopyUntilTheRetriesHaveRun(t *testing.T) {
	for _, retryTopic := range []string{"", " --topic refunds.retry"} {
		withOldTopic(t, func(t *testing.T, o oldTopic) {
			command := o.command + retryTopic + " --copy-from old --yes"
			o.produce("refunds.retry", 0) // Another program's record must not hide the retries.
			o.produceRetry(1)
			o.produceRetry(1)
			o.commit("old", "refunds", 1, 1)
			o.commit("old", "refunds.retry", 0, 1)
			wantTexts(t, o.exec(command, exitRejected), "a lag of 2 in its retry topic refunds.retry")
			o.wantOffsets("[]")
			o.commit("old", "refunds.retry", 1, 2)
			o.exec(command, 0)
		})
	}
}

func TestStartGroupDoesNotTakeAnEmptyFetchForAnEmptyRetryTopic(t *testing.T) {
	for _, c := range []struct {
		slowFor time.Duration
		exit    int
		want    string
	}{
		{5 * time.Second, exitRejected, "a lag of 1 in its retry topic"},
		{time.Hour, exitFailed, "the broker returned no records"},
	} {
		withOldTopic(t, func(t *testing.T, o oldTopic) {
			o.produceRetry(0)
			o.commit("old", "refunds", 3, 3)
			o.commit("old", "refunds.retry", 0)
			o.returnNoRecordsFor(c.slowFor)
			wantTexts(t, o.exec(o.command+" --copy-from old --yes", c.exit), c.want)
			o.wantOffsets("[]")
		})
	}
}

func TestStartGroupCopiesDespiteABacklogInAnotherTopic(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		o.produce("refunds.dead", 0)
		o.commit("old", "refunds", 1, 1)
		o.commit("old", "refunds.dead", 0)
		o.wantText(o.command+" --copy-from old", "also has offsets for refunds.dead")
		o.cluster.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Fetch}, Topic: "refunds.dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		o.wantText(o.command+" --copy-from old --yes", "also has offsets for refunds.dead")
	})
}

func TestStartGroupRefusesAGroupThatNeitherProtocolDescribes(t *testing.T) {
	for _, notFound := range []kmsg.DescribeGroupsResponseGroup{
		{Group: "old", ErrorCode: kerr.GroupIDNotFound.Code}, {Group: "old", State: "Dead"},
	} {
		withOldTopic(t, func(t *testing.T, o oldTopic) {
			o.commit("old", "refunds", 1, 1)
			o.cluster.ControlKey(kmsg.DescribeGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				groups := []kmsg.DescribeGroupsResponseGroup{notFound}
				return &kmsg.DescribeGroupsResponse{Version: req.GetVersion(), Groups: groups}, nil, true
			})
			wantTexts(t, o.exec(o.command+" --copy-from old --yes", exitRejected), "may still be active")
			o.wantOffsets("[]")
		})
	}
}

func TestStartGroupRefusesAnActiveGroup(t *testing.T) {
	for _, group := range []string{"old", "shop"} {
		for _, protocol := range [][]kgo.Opt{nil, {kgo.ServerSideBalancer()}} {
			withOldTopic(t, func(t *testing.T, o oldTopic) {
				o.commit("old", "refunds", 1, 1)
				leave, command := o.join(group, protocol...), o.command+" --copy-from old --yes"
				wantTexts(t, o.exec(command, exitRejected), "the group "+group+" is active")
				leave()
				o.exec(command, 0)
			})
		}
	}
}

func TestCopyIsRefusedIfTheOldGroupMovesDuringThePrompt(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		o.commit("old", "refunds", 1, 1)
		request := groupstart.Request{Group: "shop", Topics: []string{"refunds"}, CopyFrom: "old"}
		plan, err := groupstart.NewPlan(t.Context(), o.client, request)
		basetest.Must(t, err)
		o.commit("old", "refunds", 2, 1)
		wantTexts(t, fmt.Sprint(plan.Apply(t.Context(), o.client)), "have changed since the preview")
		o.wantOffsets("[]")
	})
}

func TestStartGroupRejectsBadInput(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		for _, flags := range []string{
			"--at latest", "--at end --copy-from old", "--copy-from shop", "--at end --copy-from=", "--at end --group=",
		} {
			o.exec(o.command+" --yes "+flags, exitUsage)
		}
		wantTexts(t, o.exec(o.command+" --topic typo --at end --yes", exitFailed), "the topic typo")
		o.wantOffsets("[]")
	})
}

func TestDoctorReportsRetriesThatAreLeftInARemovedTopic(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		const report = "a lag of 1 in the topic refunds.retry"
		o.commit("shop", "refunds", 3, 3)
		o.commit("shop", "refunds.retry", 0)
		o.produce("refunds.retry", 0)
		o.wantText(o.doctor, report)
		o.commit("shop", "refunds.retry", 1)
		basetest.WantEqual(t, "reported once drained", strings.Contains(o.exec(o.doctor, 0), "lag"), false)
	})
}

func TestToolsReportAPartitionWithoutALeader(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		o.loseLastPartition()
		wantTexts(t, o.exec("doctor "+onKafka+o.brokers, exitFailed), "the leader of refunds/2, refunds.dead/2 does")
		wantTexts(t, o.exec(o.command+" --at end --yes", exitFailed), "the leader of refunds/2")
	})
}
