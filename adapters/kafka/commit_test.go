package kafka_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// The offset is eventually committed under both group protocols, no matter which error the first commits fail with.
func TestFailedCommitsAreRetried(t *testing.T) {
	t.Parallel()
	protocols := map[string][]kgo.Opt{"classic": nil, "consumer": {kgo.ServerSideBalancer()}}
	for protocol, options := range protocols {
		for _, code := range []*kerr.Error{
			kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID,
			kerr.CoordinatorLoadInProgress, kerr.NotCoordinator, kerr.CoordinatorNotAvailable,
			kerr.StaleMemberEpoch, kerr.OffsetMetadataTooLarge, kerr.RequestTimedOut,
			kerr.GroupAuthorizationFailed, kerr.UnknownServerError,
		} {
			t.Run(protocol+" "+code.Message, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					x := newFixture(t, 1)
					x.kafka.Options = append(x.kafka.Options, options...)
					x.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: code, Count: 3})
					x.start()
					x.produceJobs(0, 50)
					x.await("all records are committed", 5*time.Minute, func() bool { return x.committed()[0] == 50 })
					x.wantRanOnce(50)
				})
			})
		}
	}
}

// The offset is still committed if the broker's metadata limit is lower than the default. kfake has no such limit, so a
// fault simulates it.
func TestRejectedCommitMetadataIsOmitted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		var rejected atomic.Int32
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1,
			When: func(r kmsg.Request) bool {
				m := r.(*kmsg.OffsetCommitRequest).Topics[0].Partitions[0].Metadata
				if m != nil && strings.HasPrefix(*m, "claimonce1.") {
					rejected.Add(1)
					return true
				}
				return false
			},
		})
		stuck := make(chan struct{})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p0-20" {
				select {
				case <-stuck:
				case <-ctx.Done():
				}
			}
			return ctx.Err()
		}
		x.start()
		x.produceJobs(0, 200)
		x.await("the committed offset reaches the stuck record", time.Minute, func() bool {
			return x.committed()[0] == 20 && len(x.ran()) == 199
		})
		close(stuck)
		x.await("all records are committed", time.Minute, func() bool { return x.committed()[0] == 200 })
		if rejected.Load() == 0 {
			t.Error("no metadata was sent, so the rejection was never exercised")
		}
	})
}

// A broker stores each commit request as a single batch of limited size. On Apache Kafka, 260 partitions with full
// offset maps exceed that limit.
func TestLargeCommitIsSplitAcrossRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions = 300
		x := newFixture(t, partitions)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: -1,
			When: func(r kmsg.Request) bool {
				return len(r.(*kmsg.OffsetCommitRequest).Topics[0].Partitions) > 250
			},
		})
		x.start()
		all := make([]*kgo.Record, partitions)
		for p := range all {
			all[p] = job("k", fmt.Sprint("p", p), int32(p))
		}
		x.produce(all...)
		x.await("all partitions are committed", time.Minute, func() bool { return len(x.committed()) == partitions })
		x.wantRanOnce(partitions)
	})
}

// The offset map in the commit metadata lets the partition's next owner skip records that are already finished.
func TestOffsetMapPreventsRedeliveryOfFinishedRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p0-3" && op.Attempt() == 1 {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		w := x.start()
		x.produceJobs(0, 1000)
		x.await("the other jobs are done", time.Minute, func() bool { return len(x.ran()) == 999 })
		time.Sleep(2 * time.Second) // Wait for a periodic commit.
		w.kill()
		x.mu.Lock()
		x.events = nil
		x.mu.Unlock()
		x.start()
		x.await("all are done", 5*time.Minute, func() bool { return x.committed()[0] == 1000 })
		x.wantRanOnce(1000)
		x.mu.Lock()
		defer x.mu.Unlock()
		if len(x.events) > 10 {
			t.Errorf("%d messages were redelivered, want only a few deliveries of the unfinished one", len(x.events))
		}
	})
}

// Periodic commits omit the offset map if it lists only a few records. The final commit must include it, even if no
// record has finished since the previous commit.
func TestFinalCommitIncludesPreviouslyOmittedOffsetMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		var commits atomic.Int32
		x.ControlKey(kmsg.OffsetCommit.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			commits.Add(1)
			return nil, nil, false
		})
		x.produceJobs(0, 3)
		x.kafka.Order = kafka.OrderNone
		for _, want := range []int{3, 1} {
			source := x.kafka.source()
			messages := takeAll(t, source)
			var err error
			for i := 0; i < len(messages); i += 2 { // Leave the second record unacked to hold back the offset.
				err = errors.Join(err, source.Ack(t.Context(), messages[i]))
			}
			time.Sleep(time.Minute)
			commits.Store(0)
			time.Sleep(time.Minute)
			idle := commits.Load()
			if err = errors.Join(err, source.Close(t.Context())); err != nil || len(messages) != want || idle != 0 {
				t.Errorf("got %d messages, %d idle commits, %v; want %d and none", len(messages), idle, err, want)
			}
		}
	})
}

// Compaction leaves gaps in the offsets. Even a large gap after an unfinished record must not block the partition.
func TestCompactionGapsDoNotBlockPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		if err := x.CreateTopic("latest", 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
			t.Fatal(err)
		}
		x.kafka.Topic, x.cfg.AcceptShortWindow = "latest", "test"
		const most = 70_000
		all := make([]*kgo.Record, most)
		for i := range all {
			all[i] = &kgo.Record{Key: []byte("often")}
		}
		for _, i := range []int{0, 10, 11, 20, most - 1} {
			all[i] = job(fmt.Sprint(i), fmt.Sprint(i), 0)
		}
		all[most-2] = job("often", "last", 0)
		x.produce(all[:most-1]...)
		x.produce(all[most-1])
		x.Compact()
		free := make(chan struct{})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "0" {
				return blockUntil(ctx, free, time.Hour)
			}
			return nil
		}
		w := x.start()
		x.await("the other jobs are done", time.Minute, func() bool { return len(x.ran()) == 5 })
		time.Sleep(time.Minute)
		if p := w.source.Partitions()[0]; p.Paused || p.Unfinished != 1 || p.Lag != 1 {
			t.Errorf("got %+v, want only the stuck record to be unfinished", p)
		}
		close(free)
		x.await("all are done", time.Minute, func() bool { return x.committed()[0] == most })
		x.wantRanOnce(6)
	})
}

// After an operator moves the committed offset or the broker deletes old records, every remaining record runs exactly
// once.
func TestRecordsRunOnceAfterOffsetIsMoved(t *testing.T) {
	t.Parallel()
	commit := func(x *fixture, offset int64) {
		x.withAdmin(func(admin *kadm.Client) {
			var all kadm.Offsets
			all.AddOffset("jobs", 0, offset, -1)
			if err := admin.CommitAllOffsets(x.t.Context(), "g", all); err != nil {
				x.t.Fatal(err)
			}
		})
	}
	for name, c := range map[string]struct {
		move func(*fixture)
		says string // expected log text, or "" if nothing should be logged
	}{
		"offset moved back":      {func(x *fixture) { commit(x, 10) }, ""},
		"offset past end of log": {func(x *fixture) { commit(x, 1000) }, "moved back"},
		"some records expired":   {func(x *fixture) { commit(x, 10); x.expire(50) }, "from_offset=10 to_offset=50"},
		"all records expired":    {func(x *fixture) { x.expire(100) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				w := x.start()
				x.produceJobs(0, 100)
				x.await("the first jobs are done", time.Minute, func() bool { return x.committed()[0] == 100 })
				w.stop()
				var log bytes.Buffer
				x.kafka.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				c.move(x)
				x.batch(0, 1, 50)
				w = x.start()
				x.await("all are done", time.Minute, func() bool { return x.committed()[0] == 150 })
				x.wantRanOnce(150)
				w.stop()
				if got := log.String(); c.says == "" && got != "" || !strings.Contains(got, c.says) {
					t.Errorf("got the log %q, want %q", got, c.says)
				}
			})
		})
	}
}

func (x *fixture) expire(offset int64) {
	if err := x.DeleteRecords("jobs", 0, offset); err != nil {
		x.t.Fatal(err)
	}
}

// The topic is deleted and recreated while a worker is still processing records from it. If the worker committed their
// offsets, brokers before Kafka 4.2 would apply them to the new topic.
func TestRecreatedTopicDoesNotInheritOldOffset(t *testing.T) {
	t.Parallel()
	for name, version := range map[string]*kversion.Versions{"3.9": kversion.V3_9_0(), "latest": kversion.Stable()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1, kfake.MaxVersions(version))
				x.cfg.Workers = 1
				x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
					return blockUntil(ctx, nil, 50*time.Millisecond)
				}
				w := x.start()
				x.produceJobs(0, 1000)
				x.await("some jobs are done", time.Minute, func() bool { return x.committed()[0] > 100 })
				if err := errors.Join(x.DeleteTopic("jobs"), x.CreateTopic("jobs", 1, nil)); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				w.stop()
				before := len(x.ran())
				x.batch(0, 1, 200)
				x.start()
				x.await("the new jobs are done", time.Minute, func() bool { return x.committed()[0] == 200 })
				x.wantRanOnce(before + 200)
			})
		})
	}
}

// Before Kafka 3.1, fetches identify topics by name, so the worker simply continues with the recreated topic. Its
// progress in the new topic must be committed.
func TestRecreatedTopicIsStillConsumedOnOldBrokers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2, kfake.MaxVersions(kversion.V2_8_0()))
		x.start()
		both := func(n int64) func() bool {
			return func() bool { return x.committed()[0] == n && x.committed()[1] == n }
		}
		x.produceJobs(0, 300)
		x.produceJobs(1, 300)
		x.await("all are done", time.Minute, both(300))
		if err := errors.Join(x.DeleteTopic("jobs"), x.CreateTopic("jobs", 2, nil)); err != nil {
			t.Fatal(err)
		}
		x.batch(0, 1, 200)
		x.batch(1, 1, 200)
		x.await("the new jobs are done", time.Minute, both(200))
		second := x.start() // Move a partition to another worker and back.
		time.Sleep(time.Minute)
		second.stop()
		x.batch(0, 2, 100)
		x.batch(1, 2, 100)
		x.await("the jobs sent after the rebalance are done", time.Minute, both(300))
	})
}

// A topic must not be treated as recreated just because the broker refuses to describe it.
func TestMetadataErrorIsNotMistakenForRecreatedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1, kfake.MaxVersions(kversion.V3_9_0()))
		x.start()
		x.produceJobs(0, 100)
		x.await("all are done", time.Minute, func() bool { return x.committed()[0] == 100 })
		x.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			x.KeepControl()
			asked, ok := req.(*kmsg.MetadataRequest)
			if !ok || !asked.IncludeTopicAuthorizedOperations {
				return nil, nil, false
			}
			resp := asked.ResponseKind().(*kmsg.MetadataResponse) //nolint:forcetypeassert // matches the request type
			for _, topic := range asked.Topics {
				one := kmsg.NewMetadataResponseTopic()
				one.Topic, one.ErrorCode = topic.Topic, kerr.TopicAuthorizationFailed.Code
				resp.Topics = append(resp.Topics, one)
			}
			return resp, nil, true
		})
		x.batch(0, 1, 100)
		x.await("the other jobs are done", time.Minute, func() bool { return x.committed()[0] == 200 })
	})
}
