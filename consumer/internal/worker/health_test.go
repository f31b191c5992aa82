package worker_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Long idle periods, long-running handlers and messages waiting for those handlers do not count as a stall.
func TestIdleBusyOrFailingWorkerIsNotStalled(t *testing.T) {
	long := func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
		return "done", wait(ctx, 3*time.Hour)
	}
	for _, c := range []struct {
		name     string
		messages int
		set      func(r *harness)
	}{
		{"an empty queue", 0, nil},
		{"a long handler", 1, func(r *harness) { r.Handle = long }},
		{"long handlers in all slots", 20, func(r *harness) { r.Handle = long }},
		{"the store is down", 5, func(r *harness) { r.Store.FailAllCalls(errBroken) }},
		{"the broker is down", 5, func(r *harness) { r.Queue.Faults.Receive = func(int) error { return errBroken } }},
		{"outcomes cannot be written", 5, func(r *harness) {
			r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
				r.Store.FailAllCalls(errBroken)
				return "done", nil
			}
		}},
		{"all messages fail", 20, func(r *harness) {
			r.Handle = workertest.HandlerFailingWith(errPlain)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *harness) {
				r.Source, r.Config.Workers = &polledQueue{fakeQueue: r.Queue, interval: 20 * time.Second}, 4
				if c.set != nil {
					c.set(r)
				}
				for i := range c.messages {
					r.Queue.Send(message(fmt.Sprint("k", i), `{"amount":1}`))
				}
				w := r.StartWorker()
				for range 100 {
					elapse(time.Minute)
					if h := w.Health(); !h.Live() {
						t.Fatalf("stalled: %v", h.Stalled)
					}
				}
				r.Store.FailAllCalls(nil)
				w.Stop()
			})
		})
	}
}

// A brief delay after an hour-long handler is not a stall, because the time that the handler spent running normally
// does not count toward the stall threshold.
func TestBriefDelayAfterLongHandlerIsNotAStall(t *testing.T) {
	const aMoment = 4 * time.Second
	for name, set := range map[string]func(r *harness){
		"the handler is slow to return after its timeout": func(r *harness) {
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				<-ctx.Done()
				elapse(aMoment)
				return "", ctx.Err()
			}
		},
		"the outbox message is slow to send": func(r *harness) {
			r.Config.Dedupe.Sender = outbox.SendFunc(func(ctx context.Context, _ store.OutboxBatch) error {
				return wait(ctx, aMoment)
			})
			r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
				if err := wait(ctx, time.Hour-time.Second); err != nil {
					return "", err
				}
				return "done", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts"})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *harness) {
				r.Config.Workers = 1
				r.Config.Timeout = time.Hour
				set(r)
				r.SendMany("k", 3)
				w := r.StartWorker()
				elapse(time.Hour + time.Second)
				if h := w.Health(); !h.Live() {
					t.Errorf("stalled: %v", h.Stalled)
				}
				w.Stop()
			})
		})
	}
}

// If every slot's handler ignores cancellation after its message is lost, the worker cannot make progress. It must
// report a stall so that the process is restarted.
func TestHungHandlersAreReportedAsStall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Config.Workers = 3
		var lost atomic.Bool
		r.Queue.Faults.Extend = func(*queue.Message) error {
			if lost.Load() {
				return queue.ErrNotHeld
			}
			return nil
		}
		release := make(chan struct{})
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			<-release
			return "done", nil
		}
		r.SendMany("k", 5)
		w := r.StartWorker()
		elapse(10 * time.Minute)
		if h := w.Health(); !h.Live() || h.HungHandlers != 0 || !h.RunningSince.Equal(time.Now().Add(-10*time.Minute)) {
			t.Errorf("health %+v, want three handlers that have been running for ten minutes", h)
		}
		synctest.Wait() // Let the extensions that are due at this instant succeed before making later ones fail.
		lost.Store(true)
		elapse(11 * time.Second)
		lost.Store(false)
		elapse(time.Minute)
		r.Queue.Send(message("other", `{"amount":1}`))
		elapse(3 * time.Minute)
		if h := w.Health(); !h.Live() || h.HungHandlers != 3 {
			t.Errorf("health %+v, want three hung handlers and no stall yet", h)
		}
		elapse(2 * time.Minute)
		if h := w.Health(); h.Live() || h.Ready() || !strings.Contains(h.Stalled.Error(), "3 of them ignoring") {
			t.Errorf("stalled: %v, want the error to mention the three hung handlers", h.Stalled)
		}
		close(release)
		elapse(time.Second)
		if h := w.Health(); !h.Live() || h.HungHandlers != 0 {
			t.Errorf("health %+v, want a live worker with no hung handlers", h)
		}
		w.Stop()
	})
}

// A call to the source that ignores its context and hangs is reported as a stall.
func TestHangingAckIsReportedAsStall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		release := make(chan struct{})
		r.Queue.Faults.Ack = func(m *queue.Message) error {
			if m.ID == "m-k" {
				<-release
			}
			return nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.StartWorker()
		elapse(4 * time.Minute)
		if h := w.Health(); !h.Live() {
			t.Errorf("stalled after four minutes: %v", h.Stalled)
		}
		elapse(2 * time.Minute)
		if h := w.Health(); h.Live() {
			t.Errorf("health %+v, want a stall", h)
		}
		close(release)
		w.Stop()
	})
}

// A source that gets no response from the broker but returns no error is reported as a stall. Otherwise messages would
// pile up unnoticed.
func TestUnresponsiveSourceIsReportedAsStall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		src := &polledQueue{fakeQueue: r.Queue, interval: 20 * time.Second, stopsAt: time.Now().Add(time.Hour)}
		r.Source = src
		w := r.StartWorker()
		elapse(time.Hour + 4*time.Minute)
		if h := w.Health(); !h.Live() || !h.Ready() {
			t.Errorf("health %+v, want a live and ready worker", h)
		}
		elapse(2 * time.Minute)
		if h := w.Health(); h.Live() || !strings.Contains(h.Stalled.Error(), "the source") {
			t.Errorf("stalled: %v, want the error to mention the source", h.Stalled)
		}
		w.Pause()
		if h := w.Health(); !h.Live() {
			t.Errorf("stalled while paused: %v", h.Stalled)
		}
		elapse(time.Hour)
		w.Resume()
		elapse(4 * time.Minute)
		if h := w.Health(); !h.Live() {
			t.Errorf("stalled four minutes after resuming: %v", h.Stalled)
		}
		elapse(2 * time.Minute)
		if h := w.Health(); h.Live() {
			t.Errorf("health %+v, want a stall", h)
		}
		w.Stop()
	})
}

// hookedContext is a context that invokes a callback on every call to Err.
type hookedContext struct {
	context.Context //nolint:containedctx // This type is itself a context.

	onErr func()
}

func (c hookedContext) Err() error {
	c.onErr()
	return c.Context.Err()
}

// noopProcessor is a processor for a worker that receives no messages. It lets a test run a worker without a Consumer,
// which would wrap the test's context in its own.
type noopProcessor struct{ worker.Processor }

func (noopProcessor) Check(context.Context) worker.CheckResult { return worker.CheckResult{} }

func (noopProcessor) OnWorkerStart(context.Context) {}

// A worker is live as soon as it starts. Not having called the source yet must not be mistaken for a five-minute stall.
func TestWorkerIsLiveDuringStartup(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		c, err := worker.New(&polledQueue{fakeQueue: r.Queue}, noopProcessor{}, worker.Config{})
		if err != nil {
			t.Fatal(err)
		}
		var looks atomic.Int32 // incremented by several of the worker's goroutines
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- c.Run(hookedContext{ctx, func() {
				look := looks.Add(1)
				if h := c.Health(); h.Stalled != nil {
					t.Errorf("health check %d: stalled: %v", look, h.Stalled)
				}
			}})
		}()
		elapse(time.Second)
		cancel()
		if err := <-ended; err != nil || looks.Load() == 0 {
			t.Errorf("Run returned %v after %d health checks", err, looks.Load())
		}
	})
}

// panicLogHandler is a slog.Handler that panics when a warning is logged.
type panicLogHandler struct{ slog.Handler }

func (panicLogHandler) Enabled(_ context.Context, l slog.Level) bool { return l == slog.LevelWarn }

func (panicLogHandler) Handle(context.Context, slog.Record) error { panic("no disk") }

func (f panicLogHandler) WithAttrs([]slog.Attr) slog.Handler { return f }

// If the logger panics after a handler returns, the handler must not be counted as running forever.
func TestLoggerPanicDoesNotLeaveHandlerCountedAsRunning(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Config.Recovery = dedupetest.RecoveryWithoutLookups() // This logs a warning if a handler runs no step.
		r.Config.Logger = slog.New(panicLogHandler{slog.DiscardHandler})
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.StartWorker()
		elapse(10 * time.Minute)
		if h := w.Health(); h.Running != 0 {
			t.Errorf("%d handlers are reported as running since %v, want none", h.Running, h.RunningSince)
		}
		w.Stop()
		r.WantRuns("k", 1)
	})
}

// A store that never responds counts as down once a claim times out, after one lease. A restart before then would not
// help.
func TestWorkerStaysLiveWhileStoreIsUnresponsive(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Config.Dedupe.Lease, r.Store.Latency = 20*time.Minute, 24*time.Hour
		r.SendMany("k", 5)
		w := r.StartWorker()
		for minute := range 60 {
			elapse(time.Minute)
			if h := w.Health(); !h.Live() || minute > 21 && h.StoreErr == nil {
				t.Fatalf("minute %d: stalled: %v, store: %v", minute, h.Stalled, h.StoreErr)
			}
		}
		w.Stop()
	})
}
