package worker_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

type spanKey struct{}

// What Start puts into the context is seen by the claim, the handler and Observe, and by no other message.
func TestStartReachesClaimHandlerAndObserve(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		seen := map[string]map[string]any{}
		note := func(ctx context.Context, id, where string) {
			r.Mu.Lock()
			defer r.Mu.Unlock()
			if seen[id] == nil {
				seen[id] = map[string]any{}
			}
			seen[id][where] = ctx.Value(spanKey{})
		}
		calls := map[string]int{}
		r.Config.Start = func(ctx context.Context, m *queue.Message) context.Context {
			r.Mu.Lock()
			defer r.Mu.Unlock()
			calls[m.ID]++
			return context.WithValue(ctx, spanKey{}, m.ID)
		}
		r.Config.Ledger.Observe = func(ctx context.Context, o dedupe.Observation) { note(ctx, o.Key.ID, o.Event) }
		r.Config.Observe = func(ctx context.Context, e consumer.Event) { note(ctx, e.Key.ID, "observe") }
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			note(ctx, op.Key().ID, "handler")
			return "done", nil
		}
		r.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
		r.Work(time.Second)
		for _, id := range []string{"a", "b"} {
			e := r.Told(seen[id]["observe"].(string))
			if len(e) != 1 || e[0].Key.ID != id {
				t.Fatalf("key %s was told with the context of %v", id, seen[id]["observe"])
			}
			for _, where := range []string{"claim", "handler", "complete"} {
				if got, want := seen[id][where], seen[id]["observe"]; got != want {
					t.Errorf("key %s, %s: got the context of %v, want %v", id, where, got, want)
				}
			}
			if n := calls[e[0].MessageID]; n != 1 {
				t.Errorf("Start was called %d times for %s, want once", n, id)
			}
		}
	})
}

// If Start returns an ended or nil context, or panics, the handler still runs and learns why it is cancelled.
func TestStartEndsNothing(t *testing.T) {
	for name, start := range map[string]func(context.Context, *queue.Message) context.Context{
		"cancelled": func(ctx context.Context, _ *queue.Message) context.Context {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			return ctx
		},
		"nil":   func(context.Context, *queue.Message) context.Context { return nil },
		"panic": func(context.Context, *queue.Message) context.Context { panic("boom") },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var cause reason
				r.Config.Start = start
				r.Handle = losing(&cause)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				elapse(time.Second)
				if took := w.Stop(); took != 15*time.Second {
					t.Errorf("the stop took %v, want the drain of 15s: the handler ended early", took)
				}
				if !errors.Is(cause.get(), dedupe.ErrDraining) {
					t.Errorf("the handler's context ended with %v, want ErrDraining", cause.get())
				}
			})
		})
	}
}

// Delays must not change what happens to a message.

// A copy is young enough when it is received, waits for a free handler, and comes to its claim after the record of its
// first run has expired.
func TestAgeIsJudgedAgainAfterAWait(t *testing.T) {
	basetest.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *rig) {
		const window = 7 * 24 * time.Hour
		r.Config.Workers, r.Config.Ledger.Window = 1, window
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "long" {
				elapse(2 * time.Minute)
			}
			return "done", nil
		}
		m := message("a", `{"amount":1}`)
		m.SentAt = time.Now()
		r.Queue.Send(m)
		w := r.Start()
		elapse(window - 15*time.Second) // the margins of two clocks take ten
		r.Queue.Send(message("long", `{"amount":1}`))
		elapse(time.Second)
		m.ID = "copy"
		r.Queue.Send(m)
		elapse(10 * time.Minute)
		w.Stop()
		r.WantRuns("a", 1)
	})
}

// The claim is answered when little is left of its lease; then the store is well again.
func TestClaimThatWasAnsweredLateKeepsItsLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Takes(5 * time.Minute)
		r.Store.Takes = 40 * time.Second
		r.Queue.Send(message("a", `{"amount":1}`))
		w := r.Start()
		elapse(39 * time.Second)
		r.Store.Mu.Lock()
		r.Store.Takes = 0
		r.Store.Mu.Unlock()
		elapse(20 * time.Minute)
		w.Stop()
		r.WantRuns("a", 1)
	})
}

// deaf has a dead-letter queue that does not answer, and as any client makes no call on a context that has ended.
type deaf struct{ *fakeQueue }

func (s deaf) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition == queue.DeadLettered {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	return s.fakeQueue.Settle(ctx, m, d)
}

// A message is nacked if dead-lettering hangs. Otherwise it would block its group until the visibility timeout.
func TestMessageGoesBackAfterADeadLetterThatHung(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Visibility = time.Hour
		r.Source = deaf{r.Queue}
		r.Handle = workertest.Fails(dedupe.Permanent(errPlain))
		r.Queue.Send(message("a", `{"amount":1}`))
		r.Work(time.Minute)
		if len(r.Queue.Entry("m-a").Delays) == 0 {
			t.Error("it was not handed back")
		}
	})
}

// openInPlace opens a sealed body as cipher.AEAD does where it may: into the same bytes.
func openInPlace(m *queue.Message) (string, error) {
	if m.Body[0] != 'S'^1 {
		return "", errors.New("message authentication failed")
	}
	for i := range m.Body {
		m.Body[i] ^= 1
	}
	return string(m.Body), nil
}

// It decodes anew after an outage of the store. A duplicate that older rules knew is fingerprinted after the decoder.
func TestDecoderMayWorkInPlace(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		rules := fingerprint.Config{Format: fingerprint.Raw}
		work := func(id string, during func()) {
			c, err := workertest.New(workertest.Operation, r.Queue, r.Store,
				consumer.Decode(openInPlace, func(ctx context.Context, op *dedupe.Operation, _ string) (string, error) {
					return r.Run(ctx, op, order{})
				}), consumer.Config{
					Recovery: dedupe.AtLeastOnce(), Ledger: dedupe.Config{Fingerprint: rules},
				})
			if err != nil {
				t.Fatal(err)
			}
			m := message("a", "")
			m.ID, m.Body = id, []byte{'S' ^ 1, 'a' ^ 1}
			r.Queue.Send(m)
			w := workertest.StartWorker(t, c)
			during()
			elapse(time.Minute)
			w.Stop()
		}
		work("first", func() {})
		r.Store.Fail(errBroken)
		work("second", func() {
			elapse(2 * time.Second)
			r.Store.Fail(nil)
		})
		rules = fingerprint.Config{Format: fingerprint.Raw, Version: "2", Previous: []fingerprint.Config{rules}}
		work("third", func() {})
		r.WantRuns("a", 1)
		r.WantEmpty()
		if dead := r.Queue.Letters(); len(dead) > 0 {
			t.Errorf("got dead letters %+v", dead)
		}
	})
}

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
		if !r.Store.Record(keyOf("deaf")).Lease.LockedUntil.After(time.Now()) {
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
		if r.Store.Record(keyOf("k0")).Outbox.DispatchedAt.IsZero() || calls.Load() != 2 {
			t.Errorf("got %d calls of the sender, want the second to succeed and be recorded", calls.Load())
		}
	})
}
