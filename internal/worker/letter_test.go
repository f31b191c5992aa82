package worker_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/queue"
)

// A dead letter that fails keeps its group away only as long as that failure is worth: others of the group are healthy.
func TestFailedDeadLetterAndItsGroup(t *testing.T) {
	for _, c := range []struct {
		name  string
		err   error // of the first try
		after time.Duration
	}{
		{"another worker has the message", queue.ErrNotHeld, time.Minute},
		{"one failed call", errBroken, time.Minute},
		{"no place", fmt.Errorf("full: %w", queue.ErrNoDeadLetter), 6 * time.Minute},
		{"needs a person", fmt.Errorf("gone: %w", queue.ErrSetup), 6 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				first := func(m *queue.Message) error {
					if m.ID == "m-" && m.Receives == 1 {
						return c.err
					}
					return nil
				}
				r.Queue.Visibility = 9 * time.Second
				r.Queue.Faults.DeadLetter = first
				if c.err == queue.ErrNotHeld { //nolint:errorlint // the case itself
					r.Queue.Faults.Nack = first
				}
				r.Queue.Send(append([]queue.Message{inGroup("g", message("", `{}`))}, grouped("g", "b", "c")...)...)
				w := r.Start()
				elapse(time.Minute)
				if got, want := r.Ran("b") == 1 && r.Ran("c") == 1, c.after == time.Minute; got != want {
					t.Errorf("after a minute the rest of the group has run: %v, want %v", got, want)
				}
				elapse(c.after)
				w.Stop()
				r.WantRuns("b", 1)
				r.WantRuns("c", 1)
				r.WantDead("m-", deadletter.MissingKey)
			})
		})
	}
}
