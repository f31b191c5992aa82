//go:build long && !race

package flow_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// Each call to a dead host times out after about 8 s, so 16 workers make two first attempts per second.
func TestFailingRetriesDoNotStarveNewMessages(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		n       int
		minutes float64
	}{{320, 5}, {960, 15}} {
		inCase(t, fmt.Sprintf("healthy message behind %d slow failures", c.n), harnessConfig{}, func(w *harness) {
			r := rand.New(rand.NewPCG(7, 8))
			w.providerErr = func(j job) error {
				if j.Kind == "healthy" {
					return nil
				}
				var takes time.Duration
				w.locked(func() { takes = 6*time.Second + time.Duration(r.Int64N(int64(4*time.Second))) })
				time.Sleep(takes)
				return errTimeout
			}
			w.add(c.n, payment, "failing")
			w.start(1, consumer.Config{})
			w.atMost("wait in minutes", w.healthyWait(3*time.Hour).Minutes(), c.minutes)
		})
	}
}

// Calls that have the same timeout free all slots at the same moment. Retries should still get only one start in four,
// which is 80 retries for the 240 first attempts.
func TestSimultaneousTimeoutsDoNotStarveNewMessages(t *testing.T) {
	t.Parallel()
	inCase(t, "healthy message behind 240 simultaneous timeouts", harnessConfig{}, func(w *harness) {
		const n = 240
		var before int
		w.providerErr = func(j job) error {
			if j.Kind == "healthy" {
				w.locked(func() { before = w.calls - 1 })
				return nil
			}
			time.Sleep(8 * time.Second)
			return errTimeout
		}
		w.add(n, payment, "failing")
		w.start(1, consumer.Config{})
		w.atMost("wait in minutes", w.healthyWait(time.Hour).Minutes(), 4)
		w.atMost("retries that start before it", float64(w.count(&before)-n), 120)
	})
}

// Flow control slows down failing retries, but the messages must still run out of attempts eventually. The delays
// between 50 attempts add up to about five hours, and seven at most.
func TestFailingMessagesAreEventuallyDeadLettered(t *testing.T) {
	t.Parallel()
	inCase(t, "500 messages that always fail", harnessConfig{heavy: true}, func(w *harness) {
		w.providerErr = func(job) error { return errTimeout }
		w.add(500, payment, "failing")
		w.start(1, consumer.Config{})
		for w.deadLetters() < 500 && w.now() < 12*time.Hour {
			time.Sleep(time.Minute)
		}
		w.atMost("hours until all are dead-lettered", w.now().Hours(), 7)
	})
}

// sendMixed sends n jobs and returns how many are healthy. The jobs for which unavailable returns true are split
// between two tenants whose provider is down.
func (h *harness) sendMixed(n int, work time.Duration, unavailable func(i int) bool) (healthy int) {
	jobs := arrivals(n, 1, about(work))
	for i := range jobs {
		jobs[i].Kind = fmt.Sprint("offline", i%2)
		if !unavailable(i) {
			jobs[i].Kind = "healthy"
			healthy++
		}
	}
	h.downUntil(0)
	h.send(jobs...)
	return healthy
}

// inject adds a fault that takes precedence over the simulated call latency.
func (h *harness) inject(f awstest.Fault, match func(awstest.Call) bool) {
	h.undelay()
	f.Match = match
	h.server.Inject(f)
	h.server.Inject(awstest.Delay("", call/2, call/2))
}

func TestUnavailableMessagesDoNotBlockHealthyOnes(t *testing.T) {
	t.Parallel()
	for _, dependency := range []string{"provider", "store"} {
		withHarness(t, harnessConfig{tenants: true}, func(w *harness) {
			n := w.sendMixed(1020, 200*time.Millisecond, func(i int) bool { return i < 1000 })
			if dependency == "store" {
				w.inject(awstest.FailBefore("", 400, "AccessDeniedException"), func(c awstest.Call) bool {
					return c.Service == "dynamodb" && bytes.Contains(c.Body, []byte(":offline"))
				})
			}
			w.start(1, consumer.Config{})
			w.until(func() bool { return len(w.runs) == n })
			last := w.runs[n-1]
			w.atMost("outage: minutes that healthy work waits behind 1,000 messages whose "+dependency+" is down",
				last.began.Sub(last.Sent).Minutes(), 4)
		})
	}
}

func TestHealthyJobsKeepThroughputDuringPartialOutage(t *testing.T) {
	t.Parallel()
	for _, work := range []time.Duration{50 * time.Millisecond, 2 * time.Second} {
		var alone float64
		for _, percent := range []int{0, 50} {
			withHarness(t, harnessConfig{tenants: true}, func(w *harness) {
				r := rand.New(rand.NewPCG(3, 4))
				n := w.sendMixed(2000, work, func(int) bool { return r.IntN(100) < percent })
				w.start(1, consumer.Config{})
				w.until(func() bool { return len(w.runs) == n })
				first, last := n*2/10, n*9/10
				speed := float64(last-first) / w.runs[last].ended.Sub(w.runs[first].ended).Seconds()
				if percent == 0 {
					alone = speed
					return
				}
				name := fmt.Sprint("outage: relative throughput when half the jobs are unavailable; job time ", work)
				w.atLeast(name, speed/alone, 0.7)
			})
		}
	}
}

// Three processes share a table that is limited to four writes per second. Each job needs three writes.
func TestThrottledTableCapacityIsUsedEfficiently(t *testing.T) {
	t.Parallel()
	for _, n := range []int{60, 300} {
		withHarness(t, harnessConfig{maxReceives: 5}, func(w *harness) {
			w.send(arrivals(n, 1, about(time.Millisecond))...)
			tokens, last := 0.0, time.Now()
			w.inject(awstest.Throttle("PutItem"), func(awstest.Call) bool {
				if tokens, last = min(tokens+4*time.Since(last).Seconds(), 4), time.Now(); tokens < 1 {
					return true
				}
				tokens--
				return false
			})
			began := time.Now()
			w.start(3, consumer.Config{Recovery: dedupetest.RecoveryWithoutLookups()})
			w.until(func() bool { return w.left() == 0 })
			w.atMost(fmt.Sprintf("throttled table: time for %d jobs, relative to ideal", n),
				time.Since(began).Seconds()/(3*float64(n)/4), 2)
			w.await(n)
		})
	}
}
