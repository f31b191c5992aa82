package consumer_test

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
	r.queue.faults.extend = func(m *queue.Message) error {
		if strings.HasPrefix(m.ID, "m-deaf") && m.Receives == 1 {
			return queue.ErrNotHeld
		}
		return nil
	}
	r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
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
		r.cfg.Workers = 2
		release := r.hang()
		r.queue.send(grouped("g", "deaf", "next")...)
		w := r.start()
		defer w.stop()
		elapse(10 * time.Minute)
		r.sendMany("k", 10)
		elapse(5*time.Second + time.Millisecond)
		if h := w.Health(); h.LeftBehind != 1 || !h.Ready() || r.queue.left() != 2 {
			t.Errorf("got %+v and %d messages left, want both slots at work", h, r.queue.left())
		}
		if !r.store.record(keyOf("deaf")).LockedUntil.After(time.Now()) {
			t.Error("the lease is no longer renewed")
		}
		r.wantRuns("next", 0)
		release()
		elapse(time.Hour)
		r.wantRuns("deaf", 1)
		r.wantState("deaf", store.StateCompleted)
		r.wantEmpty()
	})
}

func TestReceivingStopsWhenAsManyAsWorkersAreLeftBehind(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.cfg.Workers = 2
		release := r.hang()
		r.sendMany("deaf", 2)
		w := r.start()
		defer w.stop()
		elapse(time.Minute)
		r.sendMany("k", 1)
		elapse(time.Minute)
		if h := w.Health(); h.Ready() || len(r.queue.entry("m-k0").receives) != 0 {
			t.Errorf("got %+v, want it not ready and nothing received", h)
		}
		release()
		elapse(time.Minute)
		r.wantEmpty()
	})
}

func TestOutcomeIsWrittenEvenAfterRunHasReturned(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		release := r.hang()
		r.sendMany("deaf", 1)
		r.work(time.Second)
		release()
		elapse(time.Minute)
		r.wantState("deaf0", store.StateCompleted)
		if events := r.told("m-deaf0"); len(events) != 1 || events[0].Disposition != queue.Abandoned {
			t.Errorf("got %+v, want one event: abandoned", events)
		}
	})
}

func TestLateOutcomeStillSendsItsMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var calls atomic.Int32
		r.cfg.Ledger.Sender = outbox.SendFunc(func(context.Context, store.Dispatch) error {
			if calls.Add(1) == 1 {
				return errBroken
			}
			return nil
		})
		r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			err := outbox.Send(ctx, op, dedupe.Outgoing{To: "replies", Body: []byte("paid")})
			elapse(5 * time.Minute)
			return "late", err
		}
		r.sendMany("k", 1)
		r.work(time.Second)
		elapse(10 * time.Minute)
		if r.store.record(keyOf("k0")).DispatchedAt.IsZero() || calls.Load() != 2 {
			t.Errorf("got %d calls of the sender, want the second to succeed and be recorded", calls.Load())
		}
	})
}
