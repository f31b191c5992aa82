package kafka_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// limitMetadata simulates the broker's offset.metadata.max.bytes setting. With a low limit, a few records are enough to
// fill the commit metadata.
func (x *fixture) limitMetadata(limit int) {
	x.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge, Count: -1,
		When: func(r kmsg.Request) bool {
			for _, t := range r.(*kmsg.OffsetCommitRequest).Topics {
				if len(*t.Partitions[0].Metadata) > limit {
					return true
				}
			}
			return false
		},
	})
}

// numberOf returns the sequence number in the body of a test job from partition 0.
func numberOf(m *queue.Message) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(string(m.Body), "do p0-"))
	return n
}

// settleAll settles each message with the disposition that how returns, until no more messages arrive. A zero
// disposition leaves the message unsettled.
func settleAll(t *testing.T, s queue.Source, how func(m *queue.Message) queue.Disposition) {
	t.Helper()
	for {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		ms, err := s.Receive(ctx, 10)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			return
		}
		for _, m := range ms {
			if d := how(m); d != 0 && err == nil {
				_, err = s.Settle(t.Context(), m, queue.Settlement{Disposition: d, Delay: time.Hour})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestUnfinishedRecordsDoNotBlockPartition(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for open, behind := range map[int]int{1: 70_000, 1000: 20_000} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.produceJobs(0, open+behind)
			s, acked := x.kafka.source(), 0
			defer closeAfterLongDrain(t, s)
			settleAll(t, s, func(m *queue.Message) queue.Disposition {
				if numberOf(m) < open {
					return 0
				}
				acked++
				return queue.Acked
			})
			if p := s.Partitions()[0]; acked != behind || p.Lag != int64(open) {
				t.Errorf("got %d records and %+v, want %d and a lag of %d", acked, p, behind, open)
			}
		})
	}
}

// If an exhausted operation were redelivered, it would get a fresh set of attempts, just as it does after a redrive.
func TestReplayDoesNotRerunFinishedOrExhaustedOperations(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.limitMetadata(128)
		x.cfg.Dedupe.MaxAttempts = 2
		var failures atomic.Int32
		x.handle = func(_ context.Context, _ *dedupe.Operation, m *queue.Message) error {
			switch n := numberOf(m); {
			case n%10 == 0:
				return dedupe.RetryAfter(errors.New("later"), time.Hour)
			case n%200 == 195:
				failures.Add(1)
				return errors.New("broken")
			}
			return nil
		}
		x.produceJobs(0, 1000)
		for _, end := range []func(*member){(*member).stop, (*member).kill, (*member).stop, (*member).stop} {
			w := x.start()
			time.Sleep(2 * time.Minute)
			end(w)
		}
		x.wantRanOnce(895)
		if dead := len(x.dead()); dead != 5 || failures.Load() != 10 {
			t.Errorf("got %d dead letters after %d runs, want 5 after 10", dead, failures.Load())
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		if !slices.ContainsFunc(x.events, func(e consumer.Event) bool { return e.Skipped }) {
			t.Error("no record was redelivered, so deduplication was never exercised")
		}
	})
}

func TestOneDeadLetterIsCommittedBeforeACrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			return blockUntil(ctx, nil, time.Hour)
		}
		x.produce(job("a", "slow", 0), &kgo.Record{Value: []byte("no key")})
		for range 2 {
			w := x.start()
			time.Sleep(90 * time.Second)
			w.kill()
		}
		if n := len(x.dead()); n != 1 {
			t.Errorf("got %d dead letters, want 1", n)
		}
	})
}

// Each unfinished record is followed by one that is forwarded, either to the dead-letter topic or, by a nack, to the
// Retry topic.
func TestPartitionBlocksWhileCommitMetadataIsFull(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, copying := range []queue.Disposition{queue.DeadLettered, queue.Nacked} {
		synctest.Test(t, func(t *testing.T) {
			const records, each = 80_000, 32
			x := newFixture(t, 1)
			var log bytes.Buffer
			x.kafka.Logger = slog.New(slog.NewTextHandler(&log, nil))
			x.kafka.Retry = "retry"
			x.produceJobs(0, records)
			copies := map[int]bool{}
			var open []*queue.Message
			keeps := true
			how := func(m *queue.Message) queue.Disposition {
				switch n := numberOf(m); {
				case copies[n]:
					t.Errorf("%v: record %d was redelivered after being forwarded", copying, n)
				case n%each == 0 && keeps:
					open = append(open, m)
					return 0
				case n%each == 1:
					copies[n] = true
					return copying
				}
				return queue.Acked
			}
			for range 2 {
				s := x.kafka.source()
				settleAll(t, s, how)
				closeAfterLongDrain(t, s)
			}
			if len(copies) == records/each || !strings.Contains(log.String(), "a partition is blocked") {
				t.Errorf("got %d copies and the log %q, want a blocked partition and a warning", len(copies), &log)
			}
			s := x.kafka.source()
			defer closeAfterLongDrain(t, s)
			open = nil
			settleAll(t, s, how)
			keeps = false
			for _, m := range open {
				if err := s.Ack(t.Context(), m); err != nil {
					t.Fatal(err)
				}
			}
			settleAll(t, s, how)
			if got := x.committed()[0]; got != records || len(copies) != records/each {
				t.Errorf("%v: got offset %d after %d copies, want all records finished", copying, got, len(copies))
			}
		})
	}
}

func TestRedriveFailsWhenCommitMetadataIsFull(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const deadLetters = 18_000
		x := newFixture(t, 1)
		x.kafka.Order, x.kafka.MaxRecords = kafka.OrderNone, deadLetters
		x.produceJobs(0, deadLetters)
		redrive := func(oneOf int) error {
			s := x.kafka.source()
			defer closeAfterLongDrain(t, s)
			for _, m := range takeAll(t, s) {
				if numberOf(m)%oneOf != 0 {
					continue
				}
				if err := s.Redrive(t.Context(), m, "work"); err != nil {
					return err
				}
			}
			return nil
		}
		for range 2 {
			if err := redrive(4); err == nil ||
				!strings.Contains(err.Error(), "redrive or discard the oldest dead letters first") {
				t.Errorf("got %v, want advice to handle the oldest dead letters first", err)
			}
		}
		err := redrive(1)
		if sent := x.PartitionInfo("work", 0).HighWatermark; err != nil || sent != deadLetters {
			t.Errorf("got %d dead letters and %v, want all %d redriven exactly once", sent, err, deadLetters)
		}
	})
}

func TestRecordsReplayedAfterWindowAreDeadLettered(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.limitMetadata(0)
		x.cfg.Dedupe.Window, x.cfg.AcceptShortWindow = 48*time.Hour, "test"
		x.handle = func(ctx context.Context, _ *dedupe.Operation, m *queue.Message) error {
			if numberOf(m) == 0 {
				return failUntil(ctx, nil)
			}
			return nil
		}
		x.produceJobs(0, 10)
		w := x.start()
		time.Sleep(time.Minute)
		w.stop()
		time.Sleep(49 * time.Hour)
		x.store = newMapStore() // Simulate the expiry of the stored records.
		x.start()
		x.await("all records are rejected as too old", time.Minute, func() bool { return len(x.dead()) == 10 })
		x.wantRanOnce(9)
	})
}

// wantNoDeadLetterRedelivered closes s, lets a new source finish the partition, and checks that none of the records in
// dead is redelivered.
func (x *fixture) wantNoDeadLetterRedelivered(t *testing.T, s *kafka.Source, dead map[int]bool) {
	t.Helper()
	closeAfterLongDrain(t, s)
	s = x.kafka.source()
	defer closeAfterLongDrain(t, s)
	again := 0
	settleAll(t, s, func(m *queue.Message) queue.Disposition {
		if dead[numberOf(m)] {
			again++
		}
		return queue.Acked
	})
	if lag := s.Partitions()[0].Lag; again > 0 || lag > 0 {
		t.Errorf("got %d of %d dead letters redelivered and a lag of %d, want 0 for both", again, len(dead), lag)
	}
}

func TestLateSettlementsDoNotEvictDeadLettersFromCommit(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, late := range []queue.Disposition{queue.Acked, queue.DeadLettered} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.produceJobs(0, 2200*16)
			s := x.kafka.source()
			var held []*queue.Message
			dead := map[int]bool{}
			settleAll(t, s, func(m *queue.Message) queue.Disposition {
				switch n := numberOf(m); {
				case n%16 == 0, n%16 == 9:
					return queue.Nacked
				case n%16 == 1:
					dead[n] = true
					return queue.DeadLettered
				case n%16 == 2 && late == queue.Acked, n%16 == 8 && late == queue.DeadLettered:
					held = append(held, m)
					return 0
				}
				return queue.Acked
			})
			how := queue.Settlement{Disposition: late}
			if late == queue.DeadLettered { // The held records are dead-lettered on their next delivery.
				how.Disposition = queue.Nacked
			}
			for _, m := range held {
				if _, err := s.Settle(t.Context(), m, how); err != nil {
					t.Fatal(err)
				}
			}
			settleAll(t, s, func(m *queue.Message) queue.Disposition {
				dead[numberOf(m)] = true
				return queue.DeadLettered
			})
			x.wantNoDeadLetterRedelivered(t, s, dead)
		})
	}
}
