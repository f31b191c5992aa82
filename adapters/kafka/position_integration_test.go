//go:build integration

package kafka_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

func TestServerTransactionsLeaveNoLag(t *testing.T) {
	t.Parallel()
	for name, level := range map[string]kgo.IsolationLevel{
		"read_committed": kgo.ReadCommitted(), "read_uncommitted": kgo.ReadUncommitted(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x, _ := serverFixture(t, 1, nil)
			x.wantNoLagAroundTransactions(level)
		})
	}
}

// A partition's new owner has to refetch everything from the oldest unfinished record onward before it reaches new
// records. The test logs how long that takes.
//
//nolint:paralleltest // The load would make the other tests' short sessions time out.
func TestServerRebalanceBehindAMillionFinishedRecords(t *testing.T) {
	basetest.SkipIfShort(t)
	const size, atOnce = 1 << 10, 10_000
	finished := 1_000_000
	if basetest.Race { // Timings are meaningless under the race detector, so only check the deliveries.
		finished /= 10
	}
	x, _ := serverFixture(t, 1, nil)
	old := x.kafka.source()
	x.produce(job("open", "open", 0))
	receive(t, old)
	values := slices.Collect(slices.Chunk(basetest.IncompressibleBytes(atOnce*size), size))
	for range finished / atOnce {
		records := make([]*kgo.Record, atOnce)
		for i := range records {
			records[i] = job(strconv.Itoa(i), "finished", 0)
			records[i].Value = values[i]
		}
		x.produce(records...)
		for i := range records {
			settlement := queue.Settlement{Disposition: queue.Acked}
			if i == 0 {
				settlement.Disposition = queue.DeadLettered
			}
			if _, err := old.Settle(t.Context(), receive(t, old), settlement); err != nil {
				t.Fatal(err)
			}
		}
	}
	began := time.Now()
	closeAfterLongDrain(t, old)
	x.produce(job("new", "new", 0))
	next := x.kafka.source()
	defer closeAfterLongDrain(t, next)
	for _, want := range []string{"open", "new"} {
		if m := receive(t, next); string(m.RecordKey) != want {
			t.Fatalf("got %s again, want the %s record", m.ID, want)
		}
		t.Logf("the %s record arrived %v after the old owner began shutting down", want, time.Since(began))
	}
}

func receive(t *testing.T, s queue.Source) *queue.Message {
	t.Helper()
	ms, err := s.Receive(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	return ms[0]
}
