//go:build long && !race

package flow_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// Throughput is measured against the theoretical maximum, at which every usable handler (at most one per message group)
// is always busy with a job or its two store writes.
func TestBacklogKeepsHandlersBusy(t *testing.T) {
	t.Parallel()
	const quick = 50 * time.Millisecond
	for _, c := range []struct {
		name               string
		fifo               bool
		n, groups, workers int
		work               time.Duration
		target             float64
	}{
		{"FIFO, 200 groups of 10, 64 workers", true, 2000, 200, 64, quick, 0.85},
		{"FIFO, one group per message, 256 workers", true, 3000, 3000, 256, quick, 0.9},
		{"FIFO, one group", true, 200, 1, 64, quick, 0.97},
		{"FIFO, one group, only the two writes", true, 200, 1, 64, time.Nanosecond, 0.93},
		{"standard queue, 64 workers", false, 1000, 1000, 64, quick, 0.98},
		{"standard queue, 16 workers, jobs of 2 s", false, 400, 400, 16, 2 * time.Second, 0.95},
	} {
		withHarness(t, harnessConfig{fifo: c.fifo}, func(w *harness) {
			jobs := arrivals(c.n, 1, about(c.work))
			for i := range jobs {
				jobs[i].Group = strconv.Itoa(i % c.groups)
			}
			w.send(jobs...)
			w.start(1, consumer.Config{Workers: c.workers})
			w.await(c.n)
			w.atLeast("throughput relative to ideal: "+c.name,
				w.busy(call)/float64(min(c.groups, c.workers)), c.target)
		})
	}
}

// On AWS, SQS is slower than DynamoDB, so the handlers stay busy only if each receive and ack overlaps with many fast
// jobs. A worker prefetches little, so a slower queue leaves them idle. tests/bench/costs quotes these figures.
func TestThroughputIsLimitedByStoreWritesUnlessTheQueueIsSlow(t *testing.T) {
	t.Parallel()
	const ms, write = time.Millisecond, 5 * time.Millisecond
	for i, c := range []struct {
		sqsCall, work time.Duration
		n, workers    int
		target        float64
	}{
		// The result depends on goroutine scheduling, so a shorter backlog could miss these two targets by chance.
		{20 * ms, 0, 12800, 16, 0.95},
		{20 * ms, 0, 12800, 64, 0.95},
		{50 * ms, 0, 3000, 16, 0.35},
		{100 * ms, 0, 3000, 16, 0.12},
		{20 * ms, 50 * ms, 3000, 64, 0.95},
		{50 * ms, 50 * ms, 3000, 64, 0.95},
		{100 * ms, 50 * ms, 3000, 64, 0.5},
	} {
		withHarness(t, harnessConfig{heavy: i > 0}, func(w *harness) {
			w.add(c.n, c.work, "")
			w.undelay()
			ofSQS := awstest.Delay("", c.sqsCall/2, c.sqsCall/2)
			ofSQS.Match = func(c awstest.Call) bool { return c.Service == "sqs" }
			w.server.Inject(ofSQS)
			w.server.Inject(awstest.Delay("", write/2, write/2))
			w.start(1, consumer.Config{Workers: c.workers})
			w.await(c.n)
			title := fmt.Sprintf("throughput relative to ideal: SQS %v, DynamoDB %v, jobs of %v, %d workers",
				c.sqsCall, write, c.work, c.workers)
			w.atLeast(title, w.busy(write)/float64(c.workers), c.target)
		})
	}
}

// busy returns the average number of busy handlers, ignoring the ramp-up and the tail of the backlog.
func (h *harness) busy(write time.Duration) float64 {
	middle := h.runs[len(h.runs)*2/10 : len(h.runs)*7/10+1]
	var needed time.Duration
	for _, r := range middle[1:] {
		needed += r.Work + 2*write
	}
	return needed.Seconds() / middle[len(middle)-1].ended.Sub(middle[0].ended).Seconds()
}

// Each process has one handler. The hard case is a process that has just run fast jobs, because it expects more of them
// and may prefetch long ones.
func TestLongJobsSpreadOverProcesses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name               string
		quick, maxReceives int
	}{
		{"new processes, `maxReceiveCount` 1", 0, 1},
		{"right after quick jobs", 400, 100},
		{"right after quick jobs, `maxReceiveCount` 1", 400, 1},
	} {
		withHarness(t, harnessConfig{maxReceives: c.maxReceives}, func(w *harness) {
			w.start(10, consumer.Config{Workers: 1})
			jobs := arrivals(c.quick+10, 200, about(5*time.Millisecond))
			w.feed(jobs[:c.quick])
			w.await(c.quick)
			for i := range 10 {
				jobs[c.quick+i].Work = 20 * time.Minute
			}
			w.send(jobs[c.quick:]...)
			w.await(len(jobs))
			last := w.runs[len(jobs)-1]
			w.atMost("wait: minutes for ten jobs of 20 minutes on ten processes; "+c.name,
				last.ended.Sub(last.Sent).Minutes(), 22)
		})
	}
}

// Four processes with four handlers each run a workload in which one job in twenty takes a minute.
func TestQuickJobsDoNotWaitBehindSlowOnes(t *testing.T) {
	t.Parallel()
	mixed := func(r *rand.Rand) time.Duration {
		if r.IntN(20) == 0 {
			return time.Minute
		}
		return 20 * time.Millisecond
	}
	for _, rate := range []float64{3, 4} {
		withHarness(t, harnessConfig{}, func(w *harness) {
			jobs := arrivals(2000, rate, mixed)
			w.start(4, consumer.Config{Workers: 4})
			w.feed(jobs)
			w.await(len(jobs))
			var waits []time.Duration
			for _, r := range w.runs {
				waits = append(waits, r.began.Sub(r.Sent))
			}
			name := fmt.Sprintf("wait: extra p99 seconds versus a central queue; mixed jobs, %.0f %% busy", rate*19)
			w.atMost(name, (p99(waits) - p99(centralQueue(jobs, 16))).Seconds(), 1.5)
		})
	}
}

// centralQueue returns how long each job would wait with an ideal central queue, which assigns jobs in order of arrival
// to the first free handler in any process.
func centralQueue(jobs []job, handlers int) (waits []time.Duration) {
	free := make([]time.Duration, handlers)
	for _, j := range jobs {
		i := slices.Index(free, slices.Min(free))
		claim := max(j.at+call/2, free[i])
		free[i] = claim + j.Work + 2*call
		waits = append(waits, claim+call-j.at)
	}
	return waits
}

func p99(d []time.Duration) time.Duration { return slices.Sorted(slices.Values(d))[(len(d)-1)*99/100] }

func TestKafkaBacklogKeepsHandlersBusy(t *testing.T) {
	t.Parallel()
	withHarness(t, harnessConfig{kafka: true, partitions: 4}, func(w *harness) {
		jobs := arrivals(2000, 1, about(50*time.Millisecond))
		for i := range jobs {
			jobs[i].Group = strconv.Itoa(i % 200)
		}
		w.send(jobs...)
		w.start(1, consumer.Config{Workers: 64})
		w.await(len(jobs))
		w.atLeast("throughput relative to ideal: Kafka, 200 keys of 10, 64 workers", w.busy(call)/64, 0.98)
	})
}

// Moving a message to the retry topic lets later messages with the same key overtake it, so no message may be moved
// during an outage. In this test, more keys are waiting than the worker can hold, and each key's second message is
// already in the topic.
func TestRetryTopicPreservesOrderDuringOutage(t *testing.T) {
	t.Parallel()
	const n, keys, lasts = 7200, 3600, time.Minute
	for _, c := range []struct {
		name string
		harnessConfig
		kinds []string
	}{
		{"no tenants", harnessConfig{heavy: true}, []string{"away"}},
		{"one tenant", harnessConfig{tenants: true}, []string{"away"}},
		{"three tenants down", harnessConfig{tenants: true, heavy: true}, kinds("away", 3)},
		{
			"one of three tenants down",
			harnessConfig{tenants: true, heavy: true},
			[]string{"away", "healthy0", "healthy1"},
		},
	} {
		c.kafka, c.retryTopic = true, true
		inCase(t, "one-minute outage with a retry topic, "+c.name, c.harnessConfig, func(w *harness) {
			jobs := w.newJobs(n, payment, c.kinds...)
			for i := range jobs {
				jobs[i].Group = strconv.Itoa(i % keys)
			}
			w.downUntil(lasts)
			w.send(jobs...)
			w.start(1, consumer.Config{})
			w.until(func() bool { return len(w.runs) == n })
			w.atMost("messages processed out of order within their key", float64(w.overtaken()), 0)
		})
	}
}

// overtaken counts the jobs that finished after a later job in the same group.
func (h *harness) overtaken() (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	latest := map[string]int{}
	for _, r := range h.runs {
		if r.N < latest[r.Group] {
			n++
		}
		latest[r.Group] = max(latest[r.Group], r.N)
	}
	return n
}
