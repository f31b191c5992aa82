//go:build proof

package flow_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// docs/operations.md quotes these figures.
func TestQuickTakeoverAndItsPrice(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                      string
		lease                     time.Duration
		visibility                int
		takeover, dollars, outage float64
	}{
		{"takeover, defaults: ", 0, 0, 75, 18, 34},
		{"takeover, lease 15 s and visibility 20 s: ", 15 * time.Second, 20, 21, 60, 8},
	} {
		s := setup{visibility: c.visibility}
		cfg := consumer.Config{Workers: 100, Ledger: dedupe.Config{Lease: c.lease}}
		var longest time.Duration
		for _, age := range []int{1, 21, 27, 34, 61} {
			inWorld(t, s, func(w *world) {
				if longest = max(longest, w.takeover(cfg, time.Duration(age)*time.Second)); age == 61 {
					w.atMost(c.name+"seconds after a kill", longest.Seconds(), c.takeover)
				}
			})
		}
		var dollars float64
		var took time.Duration
		inWorld(t, s, func(w *world) {
			w.start(1, cfg)
			w.send(job{Work: 302 * time.Second})
			w.await(1)
			idlePolls := float64(w.server.Count("ReceiveMessage")-1) * sqsPrice
			dollars, took = w.bill(1)-idlePolls, w.now()
		})
		// The reconciler saves its place with or without jobs, so those writes are no job's cost.
		inWorld(t, s, func(w *world) {
			w.start(1, cfg)
			time.Sleep(took - w.now())
			idleWrites := w.server.Usage("records").Write
			w.note(c.name+"write units of an idle worker in a minute", idleWrites/took.Minutes())
			w.atMost(c.name+"dollars for a million jobs of five minutes", dollars-idleWrites*writePrice, c.dollars)
		})
		inWorld(t, s, func(w *world) {
			w.atLeast(c.name+"seconds of a store outage that no handler notices", w.unnoticed(cfg).Seconds(), c.outage)
		})
	}
}

// takeover kills a process whose handler has run for age, and returns how long it takes another to start the job.
func (w *world) takeover(cfg consumer.Config, age time.Duration) time.Duration {
	victim := w.start(1, cfg)
	w.send(job{Work: 2 * time.Minute})
	time.Sleep(age)
	victim.kill()
	killed := time.Now()
	w.start(1, cfg)
	w.until(func() bool { return len(w.starts) == 2 })
	return w.starts[1].Sub(killed)
}

// unnoticed cuts off the store under handlers of all ages, and returns when the first of them is interrupted.
func (w *world) unnoticed(cfg consumer.Config) time.Duration {
	p := w.start(1, cfg)
	for i := range 80 {
		w.send(job{N: i, Work: time.Hour})
		time.Sleep(500 * time.Millisecond)
	}
	p.store.cut()
	began := time.Now()
	w.until(func() bool { return !w.interrupted.IsZero() })
	return w.interrupted.Sub(began)
}
