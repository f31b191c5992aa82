//go:build long && !race

package flow_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

// A job is the body of a message, and N is its idempotency key. Kind determines how the provider responds, and is also
// the tenant if tenants are enabled.
type job struct {
	N           int
	Group, Kind string
	Work        time.Duration
	Sent        time.Time
	Padding     string        `json:",omitempty"`
	at          time.Duration // arrival time, relative to the start of feed
}

type run struct {
	job

	began, ended time.Time
}

// arrivals returns n jobs with random arrival times, averaging rate jobs per second.
func arrivals(n int, rate float64, work func(*rand.Rand) time.Duration) []job {
	r, jobs := rand.New(rand.NewPCG(1, 2)), make([]job, n)
	var at time.Duration
	for i := range jobs {
		at += time.Duration(r.ExpFloat64() * float64(time.Second) / rate)
		jobs[i] = job{N: i, at: at, Work: work(r)}
	}
	return jobs
}

// about returns a generator of handler durations between 0.5 and 1.5 times mean.
func about(mean time.Duration) func(*rand.Rand) time.Duration {
	return func(r *rand.Rand) time.Duration { return mean/2 + time.Duration(r.Int64N(int64(mean))) }
}

// feed sends each job at its arrival time.
func (h *harness) feed(jobs []job) {
	began := time.Now()
	for _, j := range jobs {
		time.Sleep(j.at - time.Since(began))
		h.send(j)
	}
}

// send enqueues jobs immediately, without simulated latency.
func (h *harness) send(jobs ...job) {
	jobs = slices.Clone(jobs)
	for i := range jobs {
		jobs[i].Sent = time.Now()
	}
	if h.kafka {
		h.topic.produce(h.ctx, jobs)
	} else {
		h.sendToQueue(jobs)
	}
}

// add sends n new jobs, cycling through the given kinds.
func (h *harness) add(n int, work time.Duration, kinds ...string) {
	h.send(h.newJobs(n, work, kinds...)...)
}

// newJobs creates n jobs, continuing the numbering from previous calls. On a FIFO queue, every ten consecutive jobs
// share a message group.
func (h *harness) newJobs(n int, work time.Duration, kinds ...string) []job {
	jobs := make([]job, n)
	for i := range jobs {
		jobs[i] = job{N: h.added, Group: strconv.Itoa(h.added), Kind: kinds[i%len(kinds)], Work: work}
		if h.fifo {
			jobs[i].Group = strconv.Itoa(h.added / 10)
		}
		h.added++
	}
	return jobs
}

// callProvider is the default handler.
func (h *harness) callProvider(ctx context.Context, _ string, j job) (string, error) {
	h.locked(func() { h.calls++ })
	if h.providerErr != nil {
		if err := h.providerErr(j); err != nil {
			return "", err
		}
	}
	return "done", h.work(ctx, j)
}

// inSteps is a handler that calls the provider in a step and, on success, adds the job's earlier attempts to
// lostAttempts. Jobs of the kind "empty" succeed without calling the provider.
func (h *harness) inSteps(ctx context.Context, op *dedupe.Operation, j job) (string, error) {
	if j.Kind == "empty" {
		return "nothing to pay", nil
	}
	id, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
		return h.callProvider(ctx, key, j)
	})
	if err == nil {
		h.locked(func() { h.lostAttempts += op.Attempt() - 1 })
	}
	return id, err
}

// holdThenPay is a two-step handler. The first step always succeeds, so a provider outage leaves the operation
// partially completed.
func (h *harness) holdThenPay(ctx context.Context, op *dedupe.Operation, j job) (string, error) {
	_, err := dedupe.Step(ctx, op, "hold", func(context.Context, string) (string, error) {
		h.locked(func() { h.holds++ })
		return "hold", nil
	})
	if err != nil {
		return "", err
	}
	return h.inSteps(ctx, op, j)
}

func (h *harness) work(ctx context.Context, j job) error {
	began := time.Now()
	h.locked(func() { h.starts = append(h.starts, began) })
	err := workertest.SleepContext(ctx, j.Work)
	h.locked(func() {
		if err == nil {
			h.runs = append(h.runs, run{j, began, time.Now()})
			h.paid[j.Kind] = append(h.paid[j.Kind], h.now())
		} else if h.interrupted.IsZero() {
			h.interrupted = time.Now()
		}
	})
	return err
}

func (h *harness) locked(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

// count reads a counter that is guarded by h.mu.
func (h *harness) count(counter *int) (n int) {
	h.locked(func() { n = *counter })
	return n
}

// never is the time reported for an event that did not happen. It is large enough to miss every target.
const never = 1000 * time.Hour

// paidAt waits for the nth job of the given kind to finish and returns its completion time, measured from the start of
// the harness. If h.now() reaches limit first, it returns the constant never.
func (h *harness) paidAt(kind string, n int, limit time.Duration) time.Duration {
	for {
		var ends []time.Duration
		h.locked(func() { ends = h.paid[kind] })
		if len(ends) >= n {
			return ends[n-1]
		}
		if h.now() >= limit {
			return never
		}
		time.Sleep(5 * time.Second)
	}
}

// until polls done, with h.mu held, until it returns true.
func (h *harness) until(done func() bool) {
	h.t.Helper()
	for end, ok := time.Now().Add(5*time.Hour), false; ; time.Sleep(time.Second) {
		if h.locked(func() { ok = done() }); ok {
			return
		}
		if time.Now().After(end) {
			h.t.Fatal("the condition was not met within five hours")
		}
	}
}

// await waits for n jobs to finish and be acked. It fails the test unless each job ran once and each group stayed in
// order, because a measurement would be meaningless otherwise.
func (h *harness) await(n int) {
	h.t.Helper()
	h.until(func() bool { return len(h.runs) >= n })
	time.Sleep(5 * time.Second)
	h.mu.Lock()
	defer h.mu.Unlock()
	left, dead := h.left(), h.deadLetters()
	if len(h.starts) != n || left > 0 || dead > 0 {
		h.t.Fatalf("got %d starts, %d messages left and %d dead letters, want only %d starts",
			len(h.starts), left, dead, n)
	}
	last := map[string]run{}
	for _, r := range h.runs {
		if before, ok := last[r.Group]; ok && (h.fifo || h.kafka) && (r.N < before.N || r.began.Before(before.ended)) {
			h.t.Fatalf("job %d overlapped or ran out of order with job %d", r.N, before.N)
		}
		last[r.Group] = r
	}
}

const (
	payment         = 100 * time.Millisecond // provider latency for a typical job
	throttleLatency = 20 * time.Millisecond  // provider latency for a 429 response
)

var (
	errUnavailable = dedupe.Unavailable(workertest.ErrUnclassified)
	errTimeout     = workertest.ErrUnclassified
)

// downUntil makes the provider unavailable until h.now() reaches end for jobs whose kind starts with "away", and
// permanently for those whose kind starts with "offline".
func (h *harness) downUntil(end time.Duration) {
	h.providerErr = func(j job) error {
		if strings.HasPrefix(j.Kind, "offline") || strings.HasPrefix(j.Kind, "away") && h.now() < end {
			return errUnavailable
		}
		return nil
	}
}

// slowOutage delays every provider error by the given duration.
func (h *harness) slowOutage(takes time.Duration) {
	respond := h.providerErr
	h.providerErr = func(j job) error {
		err := respond(j)
		if err != nil {
			time.Sleep(takes)
		}
		return err
	}
}

// limitRate makes the provider accept rate calls per second and reject the rest with err.
func (h *harness) limitRate(rate float64, err error) {
	tokens, filled := 0.0, time.Now()
	h.providerErr = func(job) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		tokens = min(tokens+rate*time.Since(filled).Seconds(), rate)
		filled = time.Now()
		if tokens < 1 {
			return err
		}
		tokens--
		return nil
	}
	h.slowOutage(throttleLatency)
}
