package kafka_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
	"github.com/claimonce/claimonce/queue"
)

// beginTransaction writes n records to the first partition, and returns the function that ends their transaction.
func (x *fixture) beginTransaction(name string, n int) (end func(kgo.TransactionEndTry)) {
	x.t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(x.brokers...), kgo.TransactionalID(x.kafka.Topic + name),
		kgo.TransactionTimeout(15 * time.Minute),
	}, x.options...)...)
	if err != nil {
		x.t.Fatal(err)
	}
	x.t.Cleanup(client.Close)
	err = client.BeginTransaction()
	for i := range n {
		r := job("", fmt.Sprint(name, i), 0)
		r.Topic = x.kafka.Topic
		err = errors.Join(err, client.ProduceSync(x.t.Context(), r).FirstErr())
	}
	return func(how kgo.TransactionEndTry) {
		if err := errors.Join(err, client.EndTransaction(x.t.Context(), how)); err != nil {
			x.t.Fatal(err)
		}
	}
}

// wantNoLagAroundTransactions checks that committed, open and aborted transactions leave no lag. It works with both
// real and fake brokers.
func (x *fixture) wantNoLagAroundTransactions(level kgo.IsolationLevel) {
	x.t.Helper()
	x.kafka.Retry = ""
	x.kafka.Options = append(x.kafka.Options, kgo.FetchIsolationLevel(level))
	w := x.start()
	wantIdleAt := func(state string, offset int64) {
		x.await(state, time.Minute, func() bool { return x.committed()[0] == offset })
		if p := w.source.Partitions()[0]; p.Lag != 0 || p.End != offset {
			x.t.Errorf("%s: got %+v, want no lag at %d", state, p, offset)
		}
	}
	readable, effects := int64(4), 3
	if level == kgo.ReadUncommitted() {
		readable, effects = 14, 13
	}
	x.beginTransaction("committed", 3)(kgo.TryCommit)
	wantIdleAt("committed", 4)
	end := x.beginTransaction("aborted", 10)
	<-time.After(12 * time.Second) // Wait for the source to refresh the end offsets.
	wantIdleAt("open", readable)
	end(kgo.TryAbort)
	wantIdleAt("aborted", 15)
	x.wantRanOnce(effects)
	if dead := x.dead(); len(dead) > 0 {
		x.t.Errorf("got %d dead letters, want none, because transaction markers are not messages", len(dead))
	}
}

func TestTransactionsLeaveNoLag(t *testing.T) {
	t.Parallel()
	for _, level := range []kgo.IsolationLevel{kgo.ReadCommitted(), kgo.ReadUncommitted()} {
		synctest.Test(t, func(t *testing.T) { newFixture(t, 1).wantNoLagAroundTransactions(level) })
	}
}

func TestRecordsBehindAHangingTransactionCountAsLag(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1, kfake.BrokerConfigs(map[string]string{"transaction.max.timeout.ms": "3600000"}))
		x.produceJobs(0, 1)
		w := x.start()
		x.options = append(slices.Clip(x.options), kgo.TransactionTimeout(time.Hour))
		end := x.beginTransaction("hangs", 1)
		x.batch(0, 1, 20)
		for _, want := range []int64{0, 21} {
			time.Sleep(8 * time.Minute)
			if p := w.source.Partitions()[0]; p.Lag != want {
				t.Errorf("got %+v, want a lag of %d", p, want)
			}
		}
		end(kgo.TryAbort)
		x.await("the lag is gone", time.Minute, func() bool { return w.source.Partitions()[0].Lag == 0 })
	})
}

func TestDeletedRecordsLeaveNoLag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 1)
		w := x.start()
		x.await("the record is done", time.Minute, func() bool { return x.committed()[0] == 1 })
		w.stop()
		x.batch(0, 1, 5)
		if err := x.DeleteRecords("jobs", 0, 6); err != nil {
			t.Fatal(err)
		}
		w = x.start()
		time.Sleep(time.Minute)
		if p := w.source.Partitions()[0]; p.Lag != 0 {
			t.Errorf("got %+v, want no lag in an empty partition", p)
		}
	})
}

func TestDepthExcludesFinishedRecordsAfterUnfinishedOneIsDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 4)
		s := x.kafka.source()
		wantDeliveries(t, s, map[int]queue.Disposition{0: queue.Nacked, 3: queue.Nacked}, 0, 1, 2, 3)
		closeAfterLongDrain(t, s)
		if err := x.DeleteRecords("jobs", 0, 2); err != nil {
			t.Fatal(err)
		}
		depth, err := kafkaadmin.Queue{Topic: "jobs", Config: x.kafka.Config}.Depth(t.Context())
		if err != nil || depth.Waiting != 1 {
			t.Errorf("got %+v and %v, want 1 waiting", depth, err)
		}
	})
}

func TestPartitionThatNeverHadARecordHasNoLag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		w := x.start()
		time.Sleep(time.Minute)
		if p := w.source.Partitions()[0]; p.Lag != 0 {
			t.Errorf("got %+v, want no lag", p)
		}
	})
}
