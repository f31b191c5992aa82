//go:build long && !race

package flow_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// A FIFO queue with a maxReceiveCount of 10 or less is read one message at a time. These tests measure the benefit in
// dead letters and the cost in throughput.

func ordinaryFIFOQueue(maxReceives int) harnessConfig {
	s := ordinaryQueue(maxReceives)
	s.fifo = true
	return s
}

// Each job gets a fixed sequence of provider responses, so the plain receive loop gives a lower bound on the number of
// dead letters.
func TestFIFOFailureDoesNotConsumeReceivesOfOtherMessages(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{1, 3, 5, 10} {
		title := fmt.Sprintf("FIFO, 20 groups of 10, half of all calls fail, %d receives: dead letters", limit)
		s := ordinaryFIFOQueue(limit)
		s.cheap = true
		s.heavy = true
		var loop float64
		withHarness(t, s, func(w *harness) {
			w.addFlakyJobs(200)
			w.startPlainLoop(16, w.callProvider)
			w.awaitEmptyQueue()
			loop = float64(w.deadLetters())
			w.note(title+" of a plain loop", loop)
		})
		withHarness(t, s, func(w *harness) {
			w.addFlakyJobs(200)
			w.start(1, consumer.Config{})
			w.awaitEmptyQueue()
			w.atMost(title, float64(w.deadLetters()), loop)
		})
	}
}

// addFlakyJobs sends n jobs, half of whose calls fail.
func (h *harness) addFlakyJobs(n int) {
	luck := make([]*rand.Rand, n)
	for i := range luck {
		luck[i] = rand.New(rand.NewPCG(9, uint64(i)))
	}
	h.providerErr = func(j job) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if luck[j.N].IntN(2) == 0 {
			return errTimeout
		}
		return nil
	}
	h.add(n, payment, "flaky")
}

// Throughput is compared with the theoretical maximum, at which every handler that the groups can occupy is always busy
// with a job or its two store writes.
func TestSingleMessagePollsKeepHandlersBusy(t *testing.T) {
	t.Parallel()
	const quick = 50 * time.Millisecond
	for _, c := range []struct {
		name               string
		n, groups, workers int
		work               time.Duration
		target             float64
	}{
		{"one group", 200, 1, 16, quick, 0.75}, // Each message waits for the previous ack and then for its own poll.
		{"200 groups, 64 workers", 1000, 200, 64, quick, 0.85},
		{"200 groups, 16 workers, jobs of 2 s", 400, 200, 16, 2 * time.Second, 0.9},
	} {
		s := ordinaryFIFOQueue(5)
		s.heavy = true
		withHarness(t, s, func(w *harness) {
			jobs := arrivals(c.n, 1, about(c.work))
			for i := range jobs {
				jobs[i].Group = strconv.Itoa(i % c.groups)
			}
			w.send(jobs...)
			w.start(1, consumer.Config{Workers: c.workers})
			w.await(c.n)
			name := "FIFO, 5 receives, " + c.name
			w.atLeast("throughput relative to ideal: "+name,
				w.busy(call)/float64(min(c.groups, c.workers)), c.target)
			calls := w.server.CallCount("ReceiveMessage") + w.server.CallCount("DeleteMessageBatch")
			w.note("SQS calls per message: "+name, float64(calls)/float64(c.n))
		})
	}
}
