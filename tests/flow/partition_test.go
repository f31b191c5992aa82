//go:build long && !race

package flow_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// Some Kafka records remain unfinished while 50 email jobs per second arrive behind them on the same partition. Every
// record has a different key.
func TestUnfinishedKafkaRecordsDoNotBlockPartition(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, kind           string
		open, workers, mails int
	}{
		{"one unavailable Kafka record", "offline", 1, 0, 70_000},
		{"1,000 unavailable Kafka records", "offline", 1000, 0, 20_000},
		{"1,000 Kafka records of a slow route", "invoice", 1000, 2, 20_000},
	} {
		inCase(t, "emails behind "+c.name, harnessConfig{kafka: true, retryTopic: true, heavy: true}, func(w *harness) {
			w.downUntil(0)
			handler, recovery := consumer.Call(w.callProvider), dedupe.SameKey(72*time.Hour)
			w.start(1, consumer.Config{RoutingKey: consumer.KeyField("/Kind"), Routes: []consumer.Route{
				{Operation: c.kind, Handler: handler, Recovery: recovery, Workers: c.workers},
				{Operation: "mail", Handler: handler, Recovery: recovery},
			}})
			w.add(c.open, 30*time.Second, c.kind)
			for range c.mails / 500 {
				w.add(500, 0, "mail")
				time.Sleep(10 * time.Second)
			}
			w.atMost("longest wait in seconds", w.longestWaitOf("mail", c.mails).Seconds(), 60)
		})
	}
}

// longestWaitOf waits for n jobs of the given kind and returns the longest time that any of them waited to start.
func (h *harness) longestWaitOf(kind string, n int) (longest time.Duration) {
	if h.paidAt(kind, n, h.now()+2*time.Minute) == never {
		return never
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.runs {
		if r.Kind == kind {
			longest = max(longest, r.began.Sub(r.Sent))
		}
	}
	return longest
}
