//go:build long && !race

package flow_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// Most of these backlogs are larger than the capacity for parked messages.
func TestBacklogSurvivesOutage(t *testing.T) {
	t.Parallel()
	const short, long = 20 * time.Minute, 6 * time.Hour
	// Messages that overflow the parked pool near their receive limit wait for the visibility timeout, here two hours.
	const overflow = 120 + 5 // minutes
	for _, c := range []struct {
		name string
		harnessConfig
		n              int
		lasts, latency time.Duration
		minutes        float64
	}{
		{"20 minutes, 4,000 messages", harnessConfig{heavy: true}, 4000, short, 0, 5},
		{"20 minutes, 4,000 messages of one tenant", harnessConfig{tenants: true}, 4000, short, 0, 5},
		{"an hour, 20 messages", harnessConfig{}, 20, time.Hour, 0, 1},
		{"an hour, 3,000 messages, FIFO", harnessConfig{fifo: true, heavy: true}, 3000, time.Hour, 0, 20},
		{
			"an hour, 3,000 messages, FIFO, 5 receives",
			harnessConfig{fifo: true, maxReceives: 5, heavy: true},
			3000, time.Hour, 0, 20,
		},
		{"an hour, 3,000 messages, Kafka", harnessConfig{kafka: true, heavy: true}, 3000, time.Hour, 0, 20},
		{
			"three hours, 2,300 messages, 5 receives",
			harnessConfig{maxReceives: 5, heavy: true},
			2300, 3 * time.Hour, 0, overflow,
		},
		{
			"three hours, 2,300 messages, 5 receives, 5 s per failed call",
			harnessConfig{maxReceives: 5, heavy: true},
			2300, 3 * time.Hour, 5 * time.Second, overflow,
		},
		{
			"six hours, 4,000 messages of one tenant, 5 receives",
			harnessConfig{maxReceives: 5, tenants: true, heavy: true},
			4000, long, 0, overflow,
		},
		{"six hours, 4,000 messages of one tenant", harnessConfig{tenants: true, heavy: true}, 4000, long, 0, 30},
	} {
		inCase(t, "outage of "+c.name, c.harnessConfig, func(w *harness) {
			w.downUntil(c.lasts)
			w.slowOutage(c.latency)
			w.add(c.n, payment, "away")
			w.start(1, consumer.Config{})
			resumed := w.paidAt("away", 1, c.lasts+time.Hour) - payment
			last := w.paidAt("away", c.n, c.lasts+3*time.Hour)
			w.atMost("seconds until work resumes", (resumed - c.lasts).Seconds(), 15)
			w.atMost("minutes to drain the backlog", (last - c.lasts).Minutes(), c.minutes)
			w.atMost("dead letters", float64(w.deadLetters()), 0)
			if c.lasts == long && c.maxReceives == 0 {
				w.note("failed calls", float64(w.count(&w.calls)-c.n))
				w.note("SQS calls", float64(w.server.CallCount("")))
			}
		})
	}
}

// Near the receive limit, a message that overflows the parked pool is delayed by up to an hour. The worker therefore
// keeps its messages during a short outage. With tenants it does so for only two minutes, to let other tenants through.
func TestLargeBacklogRecoversQuicklyFromShortOutage(t *testing.T) {
	t.Parallel()
	const messages = 10_000
	for _, c := range []struct {
		name    string
		tenants bool
		lasts   time.Duration
	}{
		{"ten minutes", false, 10 * time.Minute},
		{"one minute for three tenants", true, time.Minute},
	} {
		cfg := harnessConfig{maxReceives: 3, visibility: 30, tenants: c.tenants, heavy: true}
		inCase(t, "outage of "+c.name+", 10,000 messages, 3 receives", cfg, func(w *harness) {
			w.downUntil(c.lasts)
			w.add(messages, payment, kinds("away", 3)...)
			w.start(1, consumer.Config{})
			for w.left() > 0 && w.now() < c.lasts+2*time.Hour {
				time.Sleep(10 * time.Second)
			}
			w.atMost("minutes to drain the backlog", (w.now() - c.lasts).Minutes(), 5)
			w.atMost("dead letters", float64(w.deadLetters()), 0)
			w.locked(func() { w.atLeast("messages completed", float64(len(w.runs)), messages) })
		})
	}
}

// When other messages succeed during an outage, the worker must not conclude that the unavailable messages are
// themselves at fault.
func TestPartialOutageDoesNotDeadLetterOrConsumeAttempts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name         string
		tenants      bool
		n            int
		other        string
		lasts, every time.Duration
	}{
		{"three hours while some jobs need no call", false, 50, "empty", 3 * time.Hour, time.Minute},
		{"100 minutes for one tenant while another works", true, 6, "healthy", 100 * time.Minute, 45 * time.Second},
	} {
		inCase(t, "outage of "+c.name+", 5 receives", harnessConfig{tenants: c.tenants, maxReceives: 5},
			func(w *harness) {
				w.downUntil(c.lasts)
				w.add(c.n, payment, "away")
				w.start(1, consumer.Config{Handler: consumer.JSON(w.inSteps)})
				for w.now() < c.lasts {
					w.add(1, payment, c.other)
					time.Sleep(c.every)
				}
				last := w.paidAt("away", c.n, c.lasts+time.Hour)
				w.atMost("minutes to drain the backlog", (last - c.lasts).Minutes(), 6)
				w.atMost("dead letters and lost attempts", float64(w.deadLetters()+w.count(&w.lostAttempts)), 0)
			})
	}
}

// Each permanently unavailable message may delay the other messages in its scope by 15 s.
func TestWorkResumesDespitePermanentlyUnavailableMessages(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		lasts   time.Duration
		minutes float64
	}{
		// The message to probe is chosen at random, so resuming usually takes seconds but occasionally takes more than
		// a minute.
		{"two minutes", 2 * time.Minute, 5},
		{"an hour", time.Hour, (1 + 200) * 0.25},
	} {
		inCase(t, "outage of "+c.name+", 20 messages among 200 that are always unavailable", harnessConfig{},
			func(w *harness) {
				w.downUntil(c.lasts)
				w.add(20, payment, "away")
				w.add(200, payment, "offline")
				w.start(1, consumer.Config{})
				resumed := w.paidAt("away", 1, c.lasts+2*time.Hour)
				w.atMost("minutes until work resumes", (resumed - c.lasts).Minutes(), c.minutes)
			})
	}
}

func TestDeploysDuringOutageDoNotDeadLetter(t *testing.T) {
	t.Parallel()
	inCase(t, "outage of 35 minutes with three deploys, 5 receives", harnessConfig{maxReceives: 5}, func(w *harness) {
		const lasts = 35 * time.Minute
		w.downUntil(lasts)
		w.add(100, payment, "away")
		for range 3 {
			p := w.start(1, consumer.Config{})
			time.Sleep(10 * time.Minute)
			p.shutDown()
		}
		w.start(1, consumer.Config{})
		w.atMost("minutes to drain the backlog", (w.paidAt("away", 100, 3*time.Hour) - lasts).Minutes(), 16)
		w.atMost("dead letters", float64(w.deadLetters()), 0)
	})
}

// A timeout uses up a receive even if the surrounding calls return Unavailable, and five receives are only guaranteed
// to last 42 minutes. Each message gets a fixed sequence of provider responses.
func TestTimeoutsDuringOutageConsumeReceives(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		n, minutes, receives int
		outlasted            bool
		backlogMinutes       float64 // the longest retry delay plus a margin
	}{
		{5, 40, 5, true, 37},
		{100, 40, 5, true, 37},
		{100, 60, 100, true, 12},
		// Probes are spread over all messages in a scope, so a small backlog runs out of receives sooner than a large
		// one.
		{5, 60, 5, false, 0},
		{100, 60, 5, false, 0},
	} {
		title := fmt.Sprintf("outage of %d minutes in which one call in five times out, %d messages, %d receives",
			c.minutes, c.n, c.receives)
		s := ordinaryQueue(c.receives)
		s.heavy = c.n > 5
		inCase(t, title, s, func(w *harness) {
			lasts := time.Duration(c.minutes) * time.Minute
			w.downWithTimeoutsUntil(lasts)
			w.add(c.n, payment, "away")
			w.start(1, consumer.Config{})
			w.awaitEmptyQueue()
			if !c.outlasted {
				w.note("dead letters", float64(w.deadLetters()))
				w.atMost("dead letters without a key or a reason", float64(w.unlabeledDeadLetters()), 0)
				return
			}
			w.atMost("minutes to drain the backlog", (w.paidAt("away", c.n, 0) - lasts).Minutes(), c.backlogMinutes)
			w.atMost("dead letters", float64(w.deadLetters()), 0)
		})
	}
}

// downWithTimeoutsUntil simulates an outage in which every fifth call for a job times out and the rest return
// Unavailable.
func (h *harness) downWithTimeoutsUntil(end time.Duration) {
	calls := map[int]int{}
	h.providerErr = func(j job) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		calls[j.N]++
		timesOut := (j.N+calls[j.N])%5 == 0
		// Jobs 0 to 4 are the worst cases. Job N first gets Unavailable on receive N+1, and then on every fourth call.
		// All of its other calls time out.
		if j.N < 5 {
			timesOut = calls[j.N] <= j.N || (calls[j.N]-j.N)%4 != 1
		}
		switch {
		case h.now() >= end:
			return nil
		case timesOut:
			return errTimeout
		}
		return errUnavailable
	}
}

// A Lambda invocation cannot park messages, so each Unavailable error uses up a receive.
func TestLambdaBacklogSurvivesOutage(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ hours, receives int }{{1, 5}, {23, 100}} {
		title := fmt.Sprintf("outage of %d h on Lambda, %d receives", c.hours, c.receives)
		inCase(t, title, harnessConfig{visibility: 180, maxReceives: c.receives}, func(w *harness) {
			lasts := time.Duration(c.hours) * time.Hour
			w.downUntil(lasts)
			w.add(20, payment, "away")
			w.invokeUntilEmpty(consumer.Config{Handler: consumer.JSON(w.inSteps)}, lasts+2*time.Hour)
			w.atMost("minutes to drain the backlog", (w.paidAt("away", 20, 0) - lasts).Minutes(), 75)
			w.atMost("dead letters and lost attempts", float64(w.deadLetters()+w.count(&w.lostAttempts)), 0)
		})
	}
}

// Only one process, with two handlers, is running during the outage. Seven more start after two minutes.
func TestLongJobsSpreadAcrossWorkersAfterShortOutage(t *testing.T) {
	t.Parallel()
	inCase(t, "outage of 20 s before twelve 45-minute jobs", harnessConfig{}, func(w *harness) {
		w.downUntil(20 * time.Second)
		w.add(12, 45*time.Minute, "away")
		w.start(1, consumer.Config{Workers: 2})
		time.Sleep(2 * time.Minute)
		w.start(7, consumer.Config{Workers: 2})
		w.atMost("minutes to finish with eight processes", w.paidAt("away", 12, 6*time.Hour).Minutes(), 50)
	})
}

// Without tenants, all messages share one scope, so receiving more of them during an outage cannot turn up healthy
// work. The worker therefore leaves the backlog in the queue for other workers.
func TestSingleScopeWorkerDoesNotHoardMessagesDuringOutage(t *testing.T) {
	t.Parallel()
	inCase(t, "outage without tenants, 4,000 messages", harnessConfig{}, func(w *harness) {
		tried := map[int]bool{}
		w.providerErr = func(j job) error {
			w.locked(func() { tried[j.N] = true })
			return errUnavailable
		}
		w.add(4000, payment, "away")
		p := w.start(1, consumer.Config{})
		untried := 0
		for range 120 {
			time.Sleep(time.Second)
			held := p.Health().InFlight
			w.locked(func() { untried = max(untried, held-len(tried)) })
		}
		w.atMost("held messages that 16 workers have not tried", float64(untried), 3*16+20)
	})
}

// MaxPartial is 50, but each of the 16 handlers that are already running can add one more partial operation.
func TestMaxPartialLimitsPartiallyCompletedOperations(t *testing.T) {
	t.Parallel()
	const target = 50 + 16
	inCase(t, "`MaxPartial` 50, `Retry-After` of two hours", harnessConfig{}, func(w *harness) {
		w.providerErr = func(job) error { return dedupe.RetryAfter(errUnavailable, 2*time.Hour) }
		w.add(3000, payment, "away")
		w.start(1, consumer.Config{Handler: consumer.JSON(w.holdThenPay), MaxPartial: 50})
		time.Sleep(3 * time.Hour)
		w.atMost("partially completed operations", float64(w.count(&w.holds)), target)
	})
	inCase(t, "`MaxPartial` 50, 500 tenants down", harnessConfig{tenants: true}, func(w *harness) {
		const lasts = 20 * time.Minute
		w.downUntil(lasts)
		w.add(1000, payment, kinds("away", 500)...)
		w.start(1, consumer.Config{Handler: consumer.JSON(w.holdThenPay), MaxPartial: 50})
		time.Sleep(lasts - time.Second)
		w.atMost("partially completed operations", float64(w.count(&w.holds)), target)
		w.until(func() bool { return len(w.runs) == 1000 })
	})
}
