package worker_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// hang makes the handlers of keys that begin with "deaf" lose their messages and ignore that, until release is called.
func (r *rig) hang() (release func()) {
	released := make(chan struct{})
	r.Queue.Faults.Extend = func(m *queue.Message) error {
		if strings.HasPrefix(m.ID, "m-deaf") && m.Receives == 1 {
			return queue.ErrNotHeld
		}
		return nil
	}
	r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		if strings.HasPrefix(op.Key().ID, "deaf") {
			<-released
			return "late", nil
		}
		return "done", wait(ctx, time.Second)
	}
	return func() { close(released) }
}

func TestHandlerLeftBehindKeepsItsLeaseButNotItsSlot(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 2
		release := r.hang()
		r.Queue.Send(grouped("g", "deaf", "next")...)
		w := r.Start()
		defer w.Stop()
		elapse(10 * time.Minute)
		r.SendMany("k", 10)
		elapse(5*time.Second + time.Millisecond)
		if h := w.Health(); h.LeftBehind != 1 || !h.Ready() || r.Queue.Left() != 2 {
			t.Errorf("got %+v and %d messages left, want both slots at work", h, r.Queue.Left())
		}
		if !r.Store.Record(keyOf("deaf")).LockedUntil.After(time.Now()) {
			t.Error("the lease is no longer renewed")
		}
		r.WantRuns("next", 0)
		release()
		elapse(time.Hour)
		r.WantRuns("deaf", 1)
		r.WantState("deaf", store.StateCompleted)
		r.WantEmpty()
	})
}

func TestReceivingStopsWhenAsManyAsWorkersAreLeftBehind(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 2
		release := r.hang()
		r.SendMany("deaf", 2)
		w := r.Start()
		defer w.Stop()
		elapse(time.Minute)
		r.SendMany("k", 1)
		elapse(time.Minute)
		if h := w.Health(); h.Ready() || len(r.Queue.Entry("m-k0").Receives) != 0 {
			t.Errorf("got %+v, want it not ready and nothing received", h)
		}
		release()
		elapse(time.Minute)
		r.WantEmpty()
	})
}

func TestOutcomeIsWrittenEvenAfterRunHasReturned(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		release := r.hang()
		r.SendMany("deaf", 1)
		r.Work(time.Second)
		release()
		elapse(time.Minute)
		r.WantState("deaf0", store.StateCompleted)
		if events := r.Told("m-deaf0"); len(events) != 1 || events[0].Disposition != queue.Abandoned {
			t.Errorf("got %+v, want one event: abandoned", events)
		}
	})
}

func TestLateOutcomeStillSendsItsMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var calls atomic.Int32
		r.Config.Ledger.Sender = outbox.SendFunc(func(context.Context, store.Dispatch) error {
			if calls.Add(1) == 1 {
				return errBroken
			}
			return nil
		})
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			err := outbox.Send(ctx, op, dedupe.Outgoing{To: "replies", Body: []byte("paid")})
			elapse(5 * time.Minute)
			return "late", err
		}
		r.SendMany("k", 1)
		r.Work(time.Second)
		elapse(10 * time.Minute)
		if r.Store.Record(keyOf("k0")).DispatchedAt.IsZero() || calls.Load() != 2 {
			t.Errorf("got %d calls of the sender, want the second to succeed and be recorded", calls.Load())
		}
	})
}
