package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// LIF-15: five messages, the third panics with a nil dereference.
func TestLIF15_PanicCostsItsMessageOnly(t *testing.T) {
	for _, mode := range []string{"rerun", "reconcile"} {
		t.Run(mode, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var log page
				r.Config.Logger = slog.New(slog.NewJSONHandler(&log, nil))
				r.Config.Recovery, r.Config.Workers, r.Config.Ledger.AttemptBound = ledgertest.ByMode[mode], 3, 2
				r.Handle = func(_ context.Context, op *dedupe.Operation, o order) (string, error) {
					if op.Key().ID == "k3" {
						var none *order
						return fmt.Sprint(none.Amount), nil
					}
					return "done", nil
				}
				for i := range 5 {
					r.Queue.Send(message(fmt.Sprint("k", i+1), `{"amount":`+secretCard+`}`))
				}
				w := r.Start()
				elapse(time.Minute)
				extends, lease := r.Queue.Count("extend"), r.Store.CallsFor("k3")
				for _, id := range []string{"k1", "k2", "k4", "k5"} {
					r.WantRuns(id, 1)
					r.WantState(id, store.StateCompleted)
				}
				if mode == "rerun" {
					r.WantRuns("k3", 2)
					r.WantDead("m-k3", deadletter.Exhausted)
				} else {
					r.WantRuns("k3", 1)
					r.WantState("k3", store.StateUnknown)
				}
				if e := r.First("m-k3"); !e.Panicked || !e.Ran {
					t.Errorf("told %+v, want a panic", e)
				}
				if h := w.Health(); h.Running != 0 {
					t.Errorf("%d handlers count as running", h.Running)
				}
				r.Queue.Send(message("k6", `{"amount":1}`),
					message("k7", `{"amount":1}`), message("k8", `{"amount":1}`))
				elapse(time.Second)
				w.Stop()
				for _, id := range []string{"k6", "k7", "k8"} { // every slot is free
					r.WantRuns(id, 1)
				}
				if mode == "rerun" && (r.Queue.Count("extend") != extends || r.Store.CallsFor("k3") != lease) {
					t.Error("its heartbeats went on")
				}
				s := log.String()
				if !strings.Contains(s, "panic_test.go") ||
					!strings.Contains(s, "nil pointer") || strings.Contains(s, secretCard) {
					t.Errorf("the log wants the stack and the fault without the payload: %s", s)
				}
			})
		})
	}
}

func TestHandlerThatEndsItsGoroutine(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 1
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			if r.Ran("k") == 1 {
				runtime.Goexit()
			}
			return "done", nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(time.Minute)
		r.WantRuns("k", 2)
		r.WantEmpty()
	})
}

// faulty ends the goroutine or panics.
func faulty(how string) {
	if how == "goexit" {
		runtime.Goexit()
	}
	panic("card " + secretCard)
}

func TestDecoderThatPanics(t *testing.T) {
	for _, how := range []string{"panic", "goexit"} {
		t.Run(how, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Workers = 1
				h := consumer.Decode(func(m *queue.Message) (order, error) {
					if m.ID == "m-bad" {
						faulty(how)
					}
					return order{}, nil
				}, r.Run)
				c, err := workertest.New(operation, r.Queue, r.Store, h, r.Config)
				if err != nil {
					t.Fatal(err)
				}
				r.Queue.Send(message("bad", `x`), message("k", `y`))
				w := workertest.StartWorker(t, c)
				elapse(time.Second)
				w.Stop()
				r.WantRuns("k", 1)
				if d := r.WantDead("m-bad", deadletter.MalformedBody); strings.Contains(d.Detail, secretCard) {
					t.Errorf("the dead letter quotes the panic: %q", d.Detail)
				}
			})
		})
	}
}

func TestCallbackThatPanics(t *testing.T) {
	for _, how := range []string{"panic", "goexit"} {
		t.Run(how, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Workers = 1
				r.Config.Observe = func(context.Context, consumer.Event) { faulty(how) }
				r.SendMany("k", 40)
				w := r.Start()
				elapse(time.Second)
				if h := w.Health(); h.Held != 0 {
					t.Errorf("%d messages are held, want none", h.Held)
				}
				w.Stop()
				r.WantEmpty()
			})
		})
	}
}
