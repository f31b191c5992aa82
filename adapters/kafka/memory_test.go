package kafka_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// failHotKeys makes the records of produceKeyed wait for a retry until free is closed.
func (x *fixture) failHotKeys() (free chan struct{}) {
	free = make(chan struct{})
	x.cfg.Dedupe.MaxAttempts = 1000
	x.handle = func(ctx context.Context, _ *dedupe.Operation, m *queue.Message) error {
		if strings.HasPrefix(string(m.RecordKey), "hot") {
			return failUntil(ctx, free)
		}
		return nil
	}
	return free
}

func blockedKeyDelaysNoOtherKey(_ *testing.T, x *fixture) {
	x.kafka.Retry = ""
	x.failHotKeys()
	x.produceKeyed(0, 20_000, 1)
	x.produce(job("other", "other", 0))
	x.start()
	x.await("the record with another key has run", time.Minute, func() bool { return x.ran()["other"] == 1 })
}

// openSource returns a source that the test drives without a worker.
func (x *fixture) openSource() *kafka.Source {
	x.t.Helper()
	s, err := x.kafka.checked(x.t.Context())
	basetest.Must(x.t, err)
	x.t.Cleanup(func() { basetest.Must(x.t, s.Close(context.WithoutCancel(x.t.Context()))) })
	return s
}

func receiveNext(t *testing.T, s *kafka.Source) *queue.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	msgs, err := s.Receive(ctx, 1)
	basetest.Must(t, err)
	return msgs[0]
}

// nackNext nacks the next n messages, and returns how many of them moved to the Retry topic.
func nackNext(t *testing.T, s *kafka.Source, n int, delay time.Duration) (moved int) {
	t.Helper()
	for range n {
		hasMoved, err := s.Settle(t.Context(), receiveNext(t, s),
			queue.Settlement{Disposition: queue.Nacked, Delay: delay, Backoff: true})
		basetest.Must(t, err)
		if hasMoved {
			moved++
		}
	}
	return moved
}

func TestDueRetryDoesNotWaitForAWholeBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const backlog, most = 12_000, 5000
		x := newFixture(t, 1)
		x.produceJobs(0, backlog)
		s := x.openSource()
		nackNext(t, s, 1, time.Second)
		time.Sleep(time.Minute)
		for ahead := range backlog { // Nothing is acked, so only receiving can make the source fetch the rest.
			if receiveNext(t, s).ReceiveCount == 2 && ahead > most {
				t.Errorf("the retry waited for %d records, want at most %d", ahead, most)
			}
		}
	})
}

func TestShortDelaysMoveToTheRetryTopicAboveAQuarterOfMaxBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.kafka.Retry, x.kafka.MaxBytes = "retry", 1<<20
		for i := range 5 {
			r := job("", fmt.Sprint(i), 0)
			r.Value = make([]byte, 100<<10)
			x.produce(r)
		}
		s := x.openSource()
		basetest.WantEqual(t, "moved of the first three", nackNext(t, s, 3, 20*time.Second), 0)
		basetest.WantEqual(t, "moved of the next two", nackNext(t, s, 2, 25*time.Second), 2)
		basetest.WantEqual(t, "moved once the first three are due", nackNext(t, s, 3, 20*time.Second), 0)
	})
}

//nolint:paralleltest // It measures the heap of the entire process.
func TestMaxBytesCoversTheHeapOfWaitingRecords(t *testing.T) {
	basetest.SkipIfShort(t)
	const records = 15_000
	for name, change := range map[string]func(*kgo.Record){
		"small":     func(*kgo.Record) {},
		"1 KB":      func(r *kgo.Record) { r.Value = make([]byte, 1030) },
		"long keys": func(r *kgo.Record) { r.Key = append(r.Key, make([]byte, 500)...) },
		"many headers": func(r *kgo.Record) {
			r.Headers = append(r.Headers, slices.Repeat([]kgo.RecordHeader{{Key: "traceparent"}}, 10)...)
		},
		"redriven": func(r *kgo.Record) {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: deadletter.AttributeSource, Value: []byte("jobs/0/1")})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, 1)
			x.produceJobs(0, 1)
			s := x.openSource()
			nackNext(t, s, 1, time.Hour) // This starts the client, whose memory is not the records'.
			all := make([]*kgo.Record, records)
			for i := range all {
				all[i] = job(fmt.Sprint("customer-", i), fmt.Sprint("order-", i), 0)
				change(all[i])
			}
			x.produce(all...)
			clear(all)
			nackNext(t, s, records, time.Hour)
			time.Sleep(time.Minute)
			_, counted := s.Held()
			before := heap()
			basetest.Must(t, s.Close(t.Context()))
			taken := before - heap()
			t.Logf("%s: a record takes %d bytes, and counts as %d", name, taken/records, counted/records)
			if taken > counted+counted/10 || taken < counted/2 {
				t.Errorf("%s: the records take %d KiB, want about the %d KiB counted", name, taken>>10, counted>>10)
			}
		})
	}
}

func TestStoppedFetchingRaisesAnAlertUntilItResumes(t *testing.T) {
	t.Parallel()
	// With two partitions, the full one is paused. With one, the source stops polling.
	for _, c := range []struct{ partitions, keys int32 }{{1, 1}, {2, 1}, {1, 1000}} {
		synctest.Test(t, func(t *testing.T) {
			x := newFixture(t, c.partitions)
			x.kafka.MaxBytes = 50 << 10
			if c.keys > 1 {
				x.kafka.Order = kafka.OrderNone
			}
			alerts, free := x.captureAlerts(), x.failHotKeys()
			x.produceKeyed(0, 600, int(c.keys))
			x.start()
			time.Sleep(100 * time.Second)
			basetest.WantEqual(t, "alerts after a short stop", len(alerts()), 0)
			time.Sleep(100 * time.Second)
			if got := alerts(); len(got) != 2 || !strings.Contains(got[0], "fetching has stopped") ||
				!strings.Contains(got[0], "partition_names=[jobs/0]") {
				t.Errorf("%+v: got the alerts %q, want one a minute that names only jobs/0", c, got)
			}
			close(free)
			x.await("all are done", 5*time.Minute, func() bool { return x.committed()[0] == 600 })
			before := len(alerts())
			time.Sleep(3 * time.Minute)
			basetest.WantEqual(t, "alerts after the recovery", len(alerts()), before)
		})
	}
}

func TestFullMemoryAloneRaisesNoAlert(t *testing.T) {
	t.Parallel()
	slow := func(d time.Duration) func(*fixture) {
		return func(x *fixture) {
			x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
				return blockUntil(ctx, nil, d)
			}
			x.produceKeyed(0, 1000, 1)
			x.start()
		}
	}
	for name, start := range map[string]func(*fixture){
		"a backlog that is moving": slow(2 * time.Second),
		"a backlog of long jobs":   slow(3 * time.Minute),
		"nothing is left to fetch": func(x *fixture) {
			x.failHotKeys()
			x.produceKeyed(0, 100, 1)
			x.start()
		},
		"the records wait in the retry topic": func(x *fixture) {
			x.kafka.Retry = "retry"
			x.failHotKeys()
			x.produceKeyed(0, 600, 600)
			x.start()
		},
		"the worker is paused": func(x *fixture) {
			x.failHotKeys()
			x.produceKeyed(0, 600, 1)
			w := x.start()
			time.Sleep(30 * time.Second)
			w.worker.Pause()
		},
	} {
		for _, partitions := range []int32{1, 2} {
			t.Run(fmt.Sprint(name, "/", partitions), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					x := newFixture(t, partitions)
					x.kafka.MaxBytes = 50 << 10
					alerts := x.captureAlerts()
					start(x)
					time.Sleep(4 * time.Minute)
					if got := alerts(); len(got) > 0 {
						t.Errorf("got the alerts %q, want none", got)
					}
				})
			})
		}
	}
}
