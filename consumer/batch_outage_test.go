package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// With maxReceiveCount 5, a sixth delivery would be a dead letter.
func TestHandleOutlastsAnHourWithoutTheStoreInFiveDeliveries(t *testing.T) {
	t.Parallel()
	for name, breakStore := range map[string]func(*register){
		"calls fail":            func(s *register) { s.fail(errBroken) },
		"calls hang":            func(s *register) { s.takes = time.Hour },
		"the first check fails": func(s *register) { s.check = errBroken },
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			breakStore(r.store)
			r.queue.send(message("k", `{}`))
			c, began := r.consumer(), time.Now()
			for range 4 {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				e := r.handleAll(ctx, c)[0]
				cancel()
				if e.Disposition != queue.Nacked || e.Err == nil {
					t.Fatalf("%s: got %+v, want a nack with the store's error", name, e)
				}
				elapse(e.Delay)
			}
			if got := time.Since(began); got < time.Hour {
				t.Errorf("%s: the fifth delivery comes after %v, want at least an hour", name, got)
			}
			r.wantRuns("k", 0)
		})
	}
}

// After ctx has ended, the messages could only be handed back at once. Their visibility timeout lasts longer.
func TestHandleTouchesNothingIfItsContextEndsDuringTheCheck(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.store.check = context.Canceled
		r.queue.send(message("k", `{}`))
		msgs, _, _ := r.queue.take(1)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := r.consumer().Handle(ctx, msgs); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the failed check", err)
		}
	})
}

func TestHandleTellsAHangingStoreFromAShortDeadline(t *testing.T) {
	t.Parallel()
	for deadline, hangs := range map[time.Duration]bool{5 * time.Millisecond: false, 5 * time.Second: true} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.store.takes, r.cfg.Workers = 2*deadline, 1
			r.queue.send(message("claiming", `{}`))
			r.queue.send(message("waiting", `{}`))
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			for i, e := range r.handleAll(ctx, r.consumer()) {
				if e.Disposition != queue.Nacked || (e.Delay > 0) != hangs {
					t.Errorf("message %d after %v: got %v for %v", i, deadline, e.Disposition, e.Delay)
				}
			}
		})
	}
}
