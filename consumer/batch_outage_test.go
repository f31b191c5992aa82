package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
)

// With maxReceiveCount 5, a sixth delivery would be a dead letter.
func TestHandleOutlastsAnHourWithoutTheStoreInFiveDeliveries(t *testing.T) {
	t.Parallel()
	for name, breakStore := range map[string]func(*workertest.Store){
		"calls fail":            func(s *workertest.Store) { s.Fail(errBroken) },
		"calls hang":            func(s *workertest.Store) { s.Takes = time.Hour },
		"the first check fails": func(s *workertest.Store) { s.CheckErr = errBroken },
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			breakStore(r.Store)
			r.Queue.Send(message("k", `{}`))
			c, began := r.Consumer(), time.Now()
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
			r.WantRuns("k", 0)
		})
	}
}

// After ctx has ended, the messages could only be handed back at once. Their visibility timeout lasts longer.
func TestHandleTouchesNothingIfItsContextEndsDuringTheCheck(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *rig) {
		r.Store.CheckErr = context.Canceled
		r.Queue.Send(message("k", `{}`))
		msgs, _, _ := r.Queue.Take(1)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := r.Consumer().Handle(ctx, msgs); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the failed check", err)
		}
	})
}

func TestHandleTellsAHangingStoreFromAShortDeadline(t *testing.T) {
	t.Parallel()
	for deadline, hangs := range map[time.Duration]bool{5 * time.Millisecond: false, 5 * time.Second: true} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Store.Takes, r.Config.Workers = 2*deadline, 1
			r.Queue.Send(message("claiming", `{}`))
			r.Queue.Send(message("waiting", `{}`))
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			for i, e := range r.handleAll(ctx, r.Consumer()) {
				if e.Disposition != queue.Nacked || (e.Delay > 0) != hangs {
					t.Errorf("message %d after %v: got %v for %v", i, deadline, e.Disposition, e.Delay)
				}
			}
		})
	}
}
