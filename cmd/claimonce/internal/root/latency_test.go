package root_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// roundTrip is the simulated latency of every request to a store or a broker.
const roundTrip = 25 * time.Millisecond

// timed returns how long f takes if each request to AWS, and each from a new Kafka client, takes roundTrip.
func (h *harness) timed(f func()) time.Duration {
	h.t.Helper()
	defer h.server.ResetCalls() // The server keeps every request in memory.
	defer h.server.Inject(awstest.Delay("", roundTrip/2, roundTrip/2))()
	if direct := h.kafka; direct != nil {
		defer func() { h.kafka = direct }()
		h.kafka = append(slices.Clip(direct), kgo.Dialer(h.dialDistantBroker))
	}
	start := time.Now()
	f()
	return time.Since(start)
}

func (h *harness) dialDistantBroker(ctx context.Context, network, address string) (net.Conn, error) {
	time.Sleep(roundTrip)
	conn, err := h.network.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &distantConn{Conn: conn}, nil
}

// A distantConn delivers each write after roundTrip. It does not block the writer, so requests can be pipelined.
type distantConn struct {
	net.Conn

	delivered chan struct{} // closed once the latest write has arrived
}

func (c *distantConn) Write(p []byte) (int, error) {
	data, previous, delivered := slices.Clone(p), c.delivered, make(chan struct{})
	c.delivered = delivered
	time.AfterFunc(roundTrip, func() {
		defer close(delivered)
		if previous != nil {
			<-previous
		}
		_, _ = c.Conn.Write(data)
	})
	return len(p), nil
}

// addDeadLetters adds dead letters with the keys prefix-0, prefix-1 and so on. On Kafka, they all have one record key.
func (e *discardEnv) addDeadLetters(prefix string, n int) {
	for i := range n {
		e.addDeadLetter(fmt.Sprint(prefix, "-", i), deadletter.Exhausted, e.origin, "1")
	}
}

func TestKafkaRedriveIsAtLeastAsFastAsSQS(t *testing.T) {
	count := 307 // Enough to make up for the second that it takes to join and leave the consumer group.
	if basetest.Long {
		count = 2203
	}
	var took []time.Duration
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.useAuditTable()
		e.addDeadLetters("order", count)
		took = append(took, e.timed(func() {
			wantTexts(t, e.exec("redrive --yes --limit 100000 "+e.flags, exitOK), fmt.Sprint("refunds: ", count))
		}))
	}, "standard", "Kafka")
	t.Logf("SQS and Kafka took %v", took)
	if len(took) == 2 && took[1] > took[0] {
		t.Errorf("got %v on Kafka, want at most the %v on SQS", took[1], took[0])
	}
}
