//go:build proof

package flow_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

func TestKafkaBacklogKeepsHandlersBusy(t *testing.T) {
	t.Parallel()
	inWorld(t, setup{kafka: true, partitions: 4}, func(w *world) {
		jobs := arrivals(2000, 1, about(50*time.Millisecond))
		for i := range jobs {
			jobs[i].Group = strconv.Itoa(i % 200)
		}
		w.send(jobs...)
		w.start(1, consumer.Config{Workers: 64})
		w.await(len(jobs))
		w.atLeast("speed against the limit: Kafka, 200 keys of 10, 64 workers", w.busy()/64, 0.98)
	})
}

// A message that moves to the retry topic loses its place, so an outage must move none.
// More keys wait than the worker has room for, and each key's second message is already in the topic.
func TestRetryTopicKeepsTheOrderInAnOutage(t *testing.T) {
	t.Parallel()
	const n, keys, lasts = 7200, 3600, time.Minute
	for _, c := range []struct {
		name string
		setup
		kinds []string
	}{
		{"no tenants", setup{secondTier: true}, []string{"away"}},
		{"one tenant", setup{tenants: true}, []string{"away"}},
		{"three tenants down", setup{tenants: true, secondTier: true}, kinds("away", 3)},
		{"one of three tenants down", setup{tenants: true, secondTier: true}, []string{"away", "healthy0", "healthy1"}},
	} {
		c.kafka, c.retryTopic = true, true
		inCase(t, "outage of a minute with a retry topic, "+c.name, c.setup, func(w *world) {
			jobs := w.newJobs(n, payment, c.kinds...)
			for i := range jobs {
				jobs[i].Group = strconv.Itoa(i % keys)
			}
			w.downUntil(lasts)
			w.send(jobs...)
			w.start(1, consumer.Config{})
			w.until(func() bool { return len(w.runs) == n })
			w.atMost("messages that are overtaken within their key", float64(w.overtaken()), 0)
		})
	}
}

// overtaken counts the jobs that ended after a later job of their group.
func (w *world) overtaken() (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	latest := map[string]int{}
	for _, r := range w.runs {
		if r.N < latest[r.Group] {
			n++
		}
		latest[r.Group] = max(latest[r.Group], r.N)
	}
	return n
}
