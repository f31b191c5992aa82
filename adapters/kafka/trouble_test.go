package kafka_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// captureAlerts returns a function that lists the alerts that later workers have logged.
func (x *fixture) captureAlerts() func() []string {
	var log basetest.SyncBuffer
	x.kafka.Logger = slog.New(slog.NewTextHandler(&log, nil))
	return func() (alerts []string) {
		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, "alert=ClaimonceOperationsFailing") {
				alerts = append(alerts, line)
			}
		}
		return alerts
	}
}

// isolateSecondPartition moves partition 1 to a broker of its own, which later workers reach through the result.
func (x *fixture) isolateSecondPartition() *breakableDialer {
	coordinator := x.CoordinatorFor(x.kafka.Group)
	other := (coordinator + 1) % 3
	basetest.Must(x.t, x.MoveTopicPartition("jobs", 0, coordinator))
	basetest.Must(x.t, x.MoveTopicPartition("jobs", 1, other))
	cable := &breakableDialer{dial: x.dial}
	x.dial = func(ctx context.Context, network, host string) (net.Conn, error) {
		if host == x.brokers[other] {
			return cable.DialContext(ctx, network, host)
		}
		return cable.dial(ctx, network, host)
	}
	return cable
}

func (c *breakableDialer) mend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut = false
}

func TestUnreachableLeaderRaisesAnAlertAndLeavesTheWorkerReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2, kfake.NumBrokers(3), kfake.Ports(9092, 9093, 9094))
		alerts, cable := x.captureAlerts(), x.isolateSecondPartition()
		w := x.start()
		x.produce(job("a", "a", 0), job("b", "b", 1))
		time.Sleep(15 * time.Second)

		cable.Cut()
		x.produce(job("c", "c", 0), job("d", "d", 1))
		time.Sleep(100 * time.Second)
		basetest.WantEqual(t, "alerts after a short outage", len(alerts()), 0)
		time.Sleep(time.Minute)
		if got := alerts(); len(got) != 1 || !strings.Contains(got[0], "partition_names=[jobs/1]") {
			t.Errorf("got the alerts %q, want one that names only jobs/1", got)
		}
		if p := w.source.Partitions(); p[0].Lag != 0 || p[1].Lag != -1 || p[1].WaitingSince.IsZero() {
			t.Errorf("got %+v, want no lag in the first partition, and a wait with an unknown lag in the second", p)
		}
		basetest.WantEqual(t, "ready", w.worker.Health().Ready(), true)
		x.wantRanOnce(3)

		cable.mend()
		time.Sleep(80 * time.Second)
		x.wantRanOnce(4)
		basetest.WantEqual(t, "alerts after the outage", len(alerts()), 1)
		basetest.WantEqual(t, "the lag after the outage", w.source.Partitions()[1].Lag, 0)
	})
}

func TestFailingCommitsRaiseAnAlertUntilOneSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		alerts := x.captureAlerts()
		fault := x.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: -1})
		w := x.start()
		x.produceJobs(0, 1)
		time.Sleep(100 * time.Second)
		basetest.WantEqual(t, "alerts after a short failure", len(alerts()), 0)
		time.Sleep(100 * time.Second)
		if got := alerts(); len(got) != 2 || !strings.Contains(got[0], "cannot be committed") {
			t.Errorf("got the alerts %q, want one a minute about commits", got)
		}
		basetest.WantEqual(t, "waiting", w.source.Partitions()[0].WaitingSince.IsZero(), false)

		fault.Remove()
		time.Sleep(70 * time.Second)
		basetest.WantEqual(t, "alerts after the recovery", len(alerts()), 2)
		basetest.WantEqual(t, "waiting", w.source.Partitions()[0].WaitingSince.IsZero(), true)
	})
}
