package kafka_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/queue"
)

// truncate simulates log truncation by electing a new leader, which reports that the previous leader's log ends at
// offset. The existing records from that offset onward play the role of the new leader's records.
func (x *fixture) truncate(offset int64) {
	x.ControlKey(int16(kmsg.OffsetForLeaderEpoch), func(r kmsg.Request) (kmsg.Response, error, bool) {
		resp := r.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
		resp.Topics = []kmsg.OffsetForLeaderEpochResponseTopic{
			{Topic: "jobs", Partitions: []kmsg.OffsetForLeaderEpochResponseTopicPartition{{EndOffset: offset}}},
		}
		return resp, nil, true
	})
	x.ShufflePartitionLeaders()
}

// wantDeliveries checks that s delivers exactly the records in want. It settles each with its disposition in how, or
// acks it if there is none.
func wantDeliveries(t *testing.T, s queue.Source, how map[int]queue.Disposition, want ...int) {
	t.Helper()
	var got []int
	settleAll(t, s, func(m *queue.Message) queue.Disposition {
		got = append(got, numberOf(m))
		if d, ok := how[numberOf(m)]; ok {
			return d
		}
		return queue.Acked
	})
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got the records %v, want %v", got, want)
	}
}

func TestTruncationPreservesEarlierUnfinishedRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 6)
		s := x.kafka.source()
		defer closeAfterLongDrain(t, s)
		how := map[int]queue.Disposition{1: queue.Nacked, 2: queue.DeadLettered}
		wantDeliveries(t, s, how, 0, 1, 2, 3, 4, 5)
		x.truncate(4)
		time.Sleep(time.Minute)
		wantDeliveries(t, s, how, 1, 4, 5)
		if got := x.committed()[0]; got != 1 {
			t.Errorf("got committed offset %d, want 1 because record 1 is unfinished", got)
		}
	})
}

func TestDeadLetterAfterATruncationIsCommitted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.produceJobs(0, 4)
		s := x.kafka.source()
		wantDeliveries(t, s, nil, 0, 1, 2, 3)
		x.truncate(2)
		wantDeliveries(t, s, map[int]queue.Disposition{2: queue.Nacked, 3: queue.DeadLettered}, 2, 3)
		closeAfterLongDrain(t, s)
		s = x.kafka.source()
		defer closeAfterLongDrain(t, s)
		wantDeliveries(t, s, nil, 2)
	})
}
