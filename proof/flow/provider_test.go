//go:build proof

package flow_test

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

const (
	payment = 100 * time.Millisecond // how long the provider takes for a usual job
	refusal = 20 * time.Millisecond  // how long it takes to answer 429
)

var (
	errRefused = dedupe.Unavailable(workertest.ErrPlain)
	errTimeout = workertest.ErrPlain
)

// downUntil refuses the kinds that begin with "away" until the world has this age, and "refused" for ever.
func (w *world) downUntil(end time.Duration) {
	w.refuse = func(j job) error {
		if strings.HasPrefix(j.Kind, "refused") || strings.HasPrefix(j.Kind, "away") && w.now() < end {
			return errRefused
		}
		return nil
	}
}

// slowRefusals makes each of the provider's refusals take this long.
func (w *world) slowRefusals(takes time.Duration) {
	answer := w.refuse
	w.refuse = func(j job) error {
		err := answer(j)
		if err != nil {
			time.Sleep(takes)
		}
		return err
	}
}

// limitRate lets the provider accept rate calls a second, and answer the others with err.
func (w *world) limitRate(rate float64, err error) {
	tokens, filled := 0.0, time.Now()
	w.refuse = func(job) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		tokens = min(tokens+rate*time.Since(filled).Seconds(), rate)
		filled = time.Now()
		if tokens < 1 {
			return err
		}
		tokens--
		return nil
	}
	w.slowRefusals(refusal)
}
