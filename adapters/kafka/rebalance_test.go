package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// The committed offset must not advance past an unfinished record, even if later records are finished.
// Reported elsewhere: a commit skipped an unfinished record, and a crash lost it.
// https://github.com/segmentio/kafka-go/issues/202
func TestCommitStopsAtFirstUnfinishedRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		stuck := make(chan struct{})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p0-4" && op.Attempt() == 1 {
				select {
				case <-stuck:
				case <-ctx.Done():
				}
			}
			return ctx.Err()
		}
		first := x.start()
		x.produceJobs(0, 10)
		x.await("the others are done", time.Minute, func() bool { return len(x.ran()) == 9 && x.committed()[0] == 4 })
		time.Sleep(5 * time.Second)
		if got := x.committed()[0]; got != 4 {
			t.Errorf("got committed offset %d, want 4 because record 4 is unfinished", got)
		}
		first.kill()
		x.start()
		x.await("all are done", 5*time.Minute, func() bool { return x.committed()[0] == 10 })
		x.wantRanOnce(10)
	})
}

// A handler is still running when a rebalance stops waiting for it. The buffered records run once, on the partition's
// new owner. The running handler is allowed to finish, and the duplicate delivered to the new owner waits for it.
// Reported elsewhere: a worker kept processing its buffer after losing the partition.
// https://github.com/knative-extensions/eventing-kafka/issues/629
func TestRebalanceDoesNotCancelOrRepeatRunningHandlers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		x.cfg.Workers = 2
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			switch op.Key().ID {
			case "p0-3", "p1-3":
				select {
				case <-time.After(90 * time.Second):
				case <-ctx.Done():
					t.Errorf("the handler for %s was canceled: %v", op.Key().ID, context.Cause(ctx))
				}
			default:
				<-time.After(10 * time.Millisecond)
			}
			return nil
		}
		x.start()
		x.produceJobs(0, 20)
		x.produceJobs(1, 20)
		x.await("both handlers are stuck", time.Minute, func() bool { return len(x.ran()) >= 6 })
		x.start()
		x.await("all are done", 10*time.Minute, func() bool { c := x.committed(); return c[0] == 20 && c[1] == 20 })
		x.wantRanOnce(40)
		if g := x.GroupInfo("g"); len(g.Members) != 2 || g.Members[0].NumAssigned() != 1 {
			t.Errorf("got group %+v, want two members with one partition each", g)
		}
	})
}

// Members join, shut down and crash under load, so partitions move constantly. Meanwhile brokers return errors,
// handlers fail, and buffers may be small. Each operation must take effect exactly once, committed offsets must never
// move backward, and every record must eventually be finished.
func TestRebalanceChaos(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { runChaos(t, basetest.FirstSeed(t), nil) })
}

func runChaos(t *testing.T, seed uint64, options []kgo.Opt) {
	t.Helper()
	const partitions, batches, each = 6, 30, 10
	x := newFixture(t, partitions)
	x.kafka.Options = append(append(x.kafka.Options, kgo.SessionTimeout(3*time.Second),
		kgo.RebalanceTimeout(3*time.Second), kgo.HeartbeatInterval(time.Second)), options...)
	x.kafka.Drain = 2 * time.Second
	rnd := rand.New(rand.NewPCG(seed, 1))
	x.kafka.MaxRecords, x.kafka.MaxBytes = []int{5, 50, 4096}[rnd.IntN(3)], []int64{5000, 1 << 20}[rnd.IntN(2)]
	x.kafka.Retry = []string{"", "retry"}[rnd.IntN(2)]
	x.cfg.Dedupe.MaxAttempts = 50
	x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
		h := int(crc32.ChecksumIEEE([]byte(op.Key().ID)))
		if err := blockUntil(ctx, nil, time.Duration(h%200)*time.Millisecond); err != nil {
			return err
		}
		if h%13 == 1 && op.Attempt() < 3 {
			return dedupe.RetryAfter(errors.New("later"), time.Duration(h%60)*time.Second)
		}
		return nil
	}
	commits := x.watchOwners()
	live := []*member{x.start(), x.start()}
	went := map[int32]int64{}
	for i := range batches {
		for p := range int32(partitions) {
			x.batch(p, i, each)
		}
		fault := x.Fault(kfake.Fault{
			Keys: chaosRequestKeys()[rnd.IntN(len(chaosRequestKeys())):][:1],
			Err:  chaosErrors()[rnd.IntN(len(chaosErrors()))], Count: 1 + rnd.IntN(3),
		})
		time.Sleep(time.Duration(rnd.IntN(3000)) * time.Millisecond)
		fault.Remove()
		switch k := rnd.IntN(len(live)); rnd.IntN(6) {
		case 0:
			live[k].kill()
			live[k] = x.start()
		case 1:
			live[k].stop()
			live[k] = x.start()
		case 2:
			if len(live) < 5 {
				live = append(live, x.start())
			}
		case 3:
			if len(live) > 1 {
				live[k].stop()
				live = append(live[:k], live[k+1:]...)
			}
		}
		now := x.committed()
		for p, offset := range now {
			if offset < went[p] {
				t.Errorf("seed %d: the position of partition %d went back from %d to %d", seed, p, went[p], offset)
			}
		}
		maps.Copy(went, now)
	}
	time.Sleep(time.Minute)
	x.evictCrashedMembers()
	x.await("all are done", time.Hour, func() bool {
		if len(x.ran()) < partitions*batches*each { // Some records may still be in the Retry topic.
			return false
		}
		c := x.committed()
		for p := range int32(partitions) {
			if c[p] != batches*each {
				return false
			}
		}
		return true
	})
	x.wantRanOnce(partitions * batches * each)
	if commits() == 0 {
		t.Error("no commits were observed, so partition ownership was never checked")
	}
}

// evictCrashedMembers removes crashed members from the group. Kafka does so when their sessions expire, but kfake never
// removes a member that crashed between joining the group and requesting its assignment.
func (x *fixture) evictCrashedMembers() {
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(x.brokers...)}, x.options...)...)
	if err != nil {
		x.t.Fatal(err)
	}
	defer client.Close()
	for _, m := range x.members {
		id := m.source.MemberID()
		if !m.dead.Load() || id == "" {
			continue
		}
		req, who := kmsg.NewPtrLeaveGroupRequest(), kmsg.NewLeaveGroupRequestMember()
		who.MemberID = id
		req.Group, req.Members = x.kafka.Group, append(req.Members, who)
		if _, err := req.RequestWith(x.t.Context(), client); err != nil {
			x.t.Error(err)
		}
	}
}

func chaosRequestKeys() []kmsg.Key {
	return []kmsg.Key{
		kmsg.Fetch, kmsg.OffsetCommit, kmsg.OffsetFetch, kmsg.JoinGroup, kmsg.SyncGroup,
		kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat, kmsg.FindCoordinator, kmsg.LeaveGroup,
	}
}

func chaosErrors() []*kerr.Error {
	return []*kerr.Error{
		kerr.NotCoordinator, kerr.CoordinatorLoadInProgress, kerr.UnknownMemberID,
		kerr.IllegalGeneration, kerr.RebalanceInProgress, kerr.NotLeaderForPartition,
		kerr.UnknownServerError, kerr.RequestTimedOut, kerr.OffsetMetadataTooLarge,
		kerr.FencedMemberEpoch, kerr.StaleMemberEpoch,
	}
}

func (x *fixture) batch(partition int32, batch, n int) {
	all := make([]*kgo.Record, n)
	for i := range all {
		all[i] = job(fmt.Sprintf("k%d", i%4), fmt.Sprintf("p%d-%d-%d", partition, batch, i), partition)
	}
	x.produce(all...)
}
