//go:build long && !race

package flow_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

// One job runs out of memory after 3 s, beside nine healthy jobs of 30 s. Each death costs all of them an attempt, so
// they must not keep returning together.
func TestJobThatKillsItsProcessTakesNoHealthyJobWithIt(t *testing.T) {
	t.Parallel()
	notFound := workertest.FixedLookup(false, nil)
	for _, c := range []struct {
		name      string
		config    harnessConfig
		recovery  dedupe.Recovery
		hasTarget bool // A low limit ends the deliveries before the backoff has grown.
	}{
		{"Kafka", harnessConfig{kafka: true}, dedupe.AtLeastOnce(), true},
		{"Kafka, Lookup", harnessConfig{kafka: true, heavy: true}, reconcile.Lookup(30*time.Second, notFound), true},
		{"SQS, limit 100", harnessConfig{maxReceives: 100}, dedupe.AtLeastOnce(), true},
		{"SQS, limit 10", harnessConfig{maxReceives: 10, heavy: true}, dedupe.AtLeastOnce(), false},
		{"SQS, limit 5", harnessConfig{maxReceives: 5, heavy: true}, dedupe.AtLeastOnce(), false},
	} {
		withHarness(t, c.config, func(w *harness) { // A kill could not cut off the store of a cheap harness.
			const healthy = 9
			w.title = "a job that kills its process, " + c.name + ": "
			w.add(1, 3*time.Second, "fatal")
			w.add(healthy, 30*time.Second, "healthy")
			var lost int
			deaths := w.restartUntil(c.recovery, func() bool {
				lost = healthy - w.countFinished("healthy")
				return lost == 0 || w.deadLetters() > lost
			})
			w.note("deaths until the healthy jobs have ended", float64(deaths))
			if c.hasTarget {
				w.atMost("healthy jobs lost, of 9", float64(lost), 0)
			} else {
				w.note("healthy jobs lost, of 9", float64(lost))
			}
		})
	}
}

// restartUntil runs one process, which each job of the kind "fatal" kills at its end. The next starts 10 s later.
func (h *harness) restartUntil(recovery dedupe.Recovery, done func() bool) (deaths int) {
	const restartDelay = 10 * time.Second
	fatal := make(chan struct{})
	run := func(ctx context.Context, _ string, j job) (string, error) {
		if err := h.work(ctx, j); err != nil || j.Kind != "fatal" {
			return "done", err
		}
		select {
		case fatal <- struct{}{}:
			<-ctx.Done()
		case <-ctx.Done():
		}
		return "", ctx.Err()
	}
	cfg := consumer.Config{Recovery: recovery, Handler: consumer.Call(run)}
	p := h.start(1, cfg)
	for !done() && h.now() < 12*time.Hour {
		select {
		case <-fatal:
			p.kill()
			deaths++
			time.Sleep(restartDelay)
			p = h.start(1, cfg)
		case <-time.After(5 * time.Second):
		}
	}
	return deaths
}

// countFinished counts a job once, although a crash can repeat it.
func (h *harness) countFinished(kind string) int {
	finished := map[int]bool{}
	h.locked(func() {
		for _, r := range h.runs {
			if r.Kind == kind {
				finished[r.N] = true
			}
		}
	})
	return len(finished)
}
