package kafka_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/queue"
)

// Each unknown record waits until it is 30 minutes old. So the waits of one key's records do not add up.
func TestUnknownTypesHoldTheirKeyForHalfAnHourInAll(t *testing.T) {
	t.Parallel()
	const unknown = 3
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.kafka.Options = append(x.kafka.Options, kgo.FetchMaxWait(time.Minute))
		for i := range unknown {
			r := job("ann", fmt.Sprint("view-", i), 0)
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: queue.DefaultOperationAttribute, Value: []byte("view")})
			x.produce(r)
		}
		x.produce(job("ann", "behind", 0), job("bob", "beside", 0))
		x.start()

		<-time.After(29 * time.Minute)
		if ran := x.ran(); len(ran) != 1 || ran["beside"] != 1 || len(x.dead()) > 0 {
			t.Errorf("after 29 minutes: got the effects %v and %d dead letters, want only the other key's job",
				ran, len(x.dead()))
		}
		x.await("the key goes on", 2*time.Minute, func() bool { return x.ran()["behind"] == 1 })
		x.once(2)
		letters := x.dead()
		if len(letters) != unknown {
			t.Errorf("got %d dead letters, want %d", len(letters), unknown)
		}
		for _, letter := range letters {
			if got := header(letter, kafka.HeaderReason); got != deadletter.UnknownOperation {
				t.Errorf("got the reason %q, want %q", got, deadletter.UnknownOperation)
			}
		}
	})
}
