//go:build proof

package flow_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// Each call to a dead host times out after about 8 s, so 16 workers make two first attempts a second.
func TestNewWorkPassesAnyNumberOfFailingRetries(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		n       int
		minutes float64
	}{{320, 5}, {960, 15}} {
		inCase(t, fmt.Sprintf("healthy message behind %d slow failures", c.n), setup{}, func(w *world) {
			r := rand.New(rand.NewPCG(7, 8))
			w.refuse = func(j job) error {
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
			w.atMost("minutes that it waits", w.healthyWait(3*time.Hour).Minutes(), c.minutes)
		})
	}
}

// Calls with one timeout free all slots at once. Retries should still get one turn in four, which makes 80.
func TestNewWorkKeepsItsTurnsWhenFailuresEndTogether(t *testing.T) {
	t.Parallel()
	inCase(t, "healthy message behind 240 failures that end together", setup{}, func(w *world) {
		const n = 240
		var before int
		w.refuse = func(j job) error {
			if j.Kind == "healthy" {
				w.locked(func() { before = w.calls - 1 })
				return nil
			}
			time.Sleep(8 * time.Second)
			return errTimeout
		}
		w.add(n, payment, "failing")
		w.start(1, consumer.Config{})
		w.atMost("minutes that it waits", w.healthyWait(time.Hour).Minutes(), 4)
		w.atMost("retries that start before it", float64(w.count(&before)-n), 120)
	})
}

// The flow control slows failing retries down, but they must still use up their attempts.
func TestFailingMessagesEndAsDeadLetters(t *testing.T) {
	t.Parallel()
	inCase(t, "500 messages that always fail", setup{secondTier: true}, func(w *world) {
		w.refuse = func(job) error { return errTimeout }
		w.add(500, payment, "failing")
		w.start(1, consumer.Config{})
		for w.deadLetters() < 500 && w.now() < 12*time.Hour {
			time.Sleep(time.Minute)
		}
		w.atMost("hours until all are dead letters", w.now().Hours(), 3)
	})
}
