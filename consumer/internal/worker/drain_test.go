package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func TestDrainLetsHandlersFinish(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 2
		h.Handle = workertest.HandlerHangingFor(20 * time.Second)
		h.SendMany("k", 30)
		w := h.StartWorker()
		elapse(time.Second)
		if took := w.Stop(); took != 19*time.Second {
			t.Errorf("shutdown took %v, want the 19s that the handlers needed", took)
		}
		if got := len(h.IDsInRunOrder()); got != 2 {
			t.Errorf("%d handlers were started, want only the 2 that started before shutdown", got)
		}
		acked, nacked := 0, 0
		for _, e := range h.Events {
			switch {
			case e.Disposition == queue.Acked && e.Ran:
				acked++
			case e.Disposition == queue.Nacked && e.Delay == 0 && !e.Ran:
				nacked++
			}
		}
		if waited := h.ifShared(0, 10); acked != 2 || nacked != waited {
			t.Errorf("%d acked and %d requeued immediately, want 2 and %d", acked, nacked, waited)
		}
		if last := h.Queue.Journal.All(); last[len(last)-1] != "close" {
			t.Errorf("the source was not closed last: %q", last[len(last)-1])
		}
	})
}

// maxShutdown is the maximum shutdown time that Consumer.Run guarantees with the default DrainTimeout.
const maxShutdown = 28 * time.Second

// Shutdown finishes on time even if the store hangs throughout.
func TestDrainIsBoundedWhileTheStoreHangs(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`))
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			h.Store.Mu.Lock()
			h.Store.Latency = time.Hour
			h.Store.Mu.Unlock()
			return "done", nil
		}
		w := h.StartWorker()
		elapse(30 * time.Second)
		if took := w.Stop(); took > maxShutdown {
			t.Errorf("shutdown took %v, want at most 28s", took)
		}
	})
}

// A store that ignores its context during a ping does not delay the shutdown.
func TestDrainIsBoundedWhileThePingHangs(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		woken := make(chan struct{})
		h.Store.SetHooks(func(call, _ string, _ store.Record) error {
			if call == "load" {
				h.Store.HookMu.Unlock() // Let claims proceed while the ping is blocked.
				defer h.Store.HookMu.Lock()
				<-woken
			}
			return errBroken
		}, nil)
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Minute)
		time.AfterFunc(time.Hour, func() { close(woken) })
		if took := w.Stop(); took > maxShutdown {
			t.Errorf("shutdown took %v, want at most 28s", took)
		}
		<-woken
	})
}

// If a poll returns after shutdown has begun, its messages are requeued immediately.
func TestMessagesReceivedDuringShutdownAreRequeued(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Visibility = 10 * time.Minute
		h.Queue.Faults.LateMessages = func() []*queue.Message {
			elapse(200 * time.Millisecond)
			h.SendMany("k", 10)
			ms, _, _ := h.Queue.TakeVisible(10)
			return ms
		}
		w := h.StartWorker()
		elapse(time.Second)
		if took := w.Stop(); took > time.Second {
			t.Errorf("shutdown took %v", took)
		}
		if got := h.Queue.CallCount("nack"); got != 10 || len(h.IDsInRunOrder()) != 0 {
			t.Errorf("%d requeued and %d run, want all 10 requeued and none run", got, len(h.IDsInRunOrder()))
		}
		if h.Store.TotalCalls() != 0 {
			t.Errorf("%d calls to the store, want none", h.Store.TotalCalls())
		}
		h.Queue.Faults.LateMessages = nil
		h.RunWorkerFor(time.Second)
		h.WantQueueEmpty()
	})
}

// No handler starts once shutdown has begun, even if a slot frees up for a waiting message at that very moment.
func TestNoHandlerStartsAfterShutdownBegins(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 20
		var stopped atomic.Bool
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if stopped.Load() {
				t.Errorf("%s was started after shutdown began", op.Key().ID)
			}
			return "done", wait(ctx, 10*time.Second)
		}
		h.SendMany("k", 200)
		w := h.StartWorker()
		elapse(10*time.Second - time.Nanosecond)
		stopped.Store(true)
		w.Stop()
		if n := len(h.IDsInRunOrder()); n != 20 {
			t.Errorf("%d handlers were started, want 20", n)
		}
	})
}

// A claim that is in flight when shutdown begins is released as soon as it returns.
func TestInFlightClaimIsReleasedOnShutdown(t *testing.T) {
	for mode, recovery := range dedupetest.RecoveryByMode {
		t.Run(mode, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Config.Recovery = recovery
				h.Store.Latency = 4 * time.Second
				h.Queue.Send(message("k", `{"amount":1}`))
				w := h.StartWorker()
				elapse(time.Second)
				w.Stop()
				h.WantRuns("k", 0)
				rec := h.Store.PeekRecord(keyOf("k"))
				if rec.State != store.StateRetryable || rec.Retry.Attempt != 0 || rec.MayHaveUnrecordedEffect() {
					t.Errorf("record %+v, want it retryable with no attempts and no possible side effect", rec)
				}
				if e := h.FirstEvent("m-k"); e.Disposition != queue.Nacked || e.Delay != 0 || e.Ran {
					t.Errorf("got %+v, want it requeued immediately without running", e)
				}
			})
		})
	}
}

func TestGroupIsRequeuedInOrderOnShutdown(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = workertest.SlowHandler(3 * time.Second)
		h.Queue.Send(grouped("g", "a", "b", "c")...)
		w := h.StartWorker()
		elapse(time.Second)
		w.Stop()
		if got := h.IDsInRunOrder(); !slices.Equal(got, []string{"a"}) {
			t.Errorf("ran %q, want only the head", got)
		}
		if got := withPrefix(h.Queue.Journal.All(), "nack"); !slices.Equal(got, []string{"nack m-b", "nack m-c"}) {
			t.Errorf("requeued %q, want the rest in order", got)
		}
		h.RunWorkerFor(time.Minute)
		h.WantQueueEmpty()
	})
}

func TestRunReturnsCloseErrorAndCannotBeCalledTwice(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Faults.Close = func() error { return errBroken }
		c := h.NewConsumer()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- c.Run(ctx) }()
		elapse(time.Second)
		cancel()
		if err := <-done; !errors.Is(err, errBroken) {
			t.Errorf("Run returned %v, want the error from Close", err)
		}
		if err := c.Run(t.Context()); err == nil {
			t.Error("the second call to Run succeeded, want an error")
		}
	})
}

// If a canceled handler returns before shutdown abandons it, its outcome is still written.
func TestOutcomeIsWrittenIfHandlerReturnsLateInShutdown(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			<-ctx.Done()
			elapse(6 * time.Second) // The worker would abandon the handler after 7 seconds.
			return "done", nil
		}
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Second)
		w.Stop()
		if rec := h.Store.PeekRecord(keyOf("k")); rec.State != store.StateCompleted {
			t.Errorf("the record is %s, want completed", rec.State)
		}
	})
}

// The reconciler must finish draining when its worker does, or Run would return with a lookup still in flight.
func TestLookupIsCanceledBeforeRunReturns(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.DrainTimeout = 2 * time.Second
		h.Handle = workertest.SingleStepHandler(workertest.HandlerFailingWith(dedupe.Unknown(errPlain)))
		asked := make(chan context.Context, 1)
		ask := func(ctx context.Context, _ reconcile.Query) (string, bool, error) {
			asked <- ctx
			return "", false, wait(ctx, time.Hour)
		}
		h.UseLookup(ask)
		h.Queue.Send(message("k", `{}`))
		w := h.StartWorker()
		query := <-asked
		if w.Stop(); query.Err() == nil {
			t.Error("the lookup is still running after Run returned")
		}
	})
}

// hangingSource is a source whose Settle and Close methods hang.
type hangingSource struct{ *fakeQueue }

func (hangingSource) Settle(ctx context.Context, _ *queue.Message, _ queue.Settlement) (bool, error) {
	return false, wait(ctx, time.Hour)
}

func (hangingSource) Close(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestShutdownFinishesOnTimeWhenHandlerAndSourceHang(t *testing.T) {
	t.Parallel()
	for drain, want := range map[time.Duration]time.Duration{0: maxShutdown, time.Minute: 73 * time.Second} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Config.DrainTimeout, h.Source, h.Handle = drain, hangingSource{h.Queue},
				workertest.HandlerHangingFor(10*time.Minute)
			h.Queue.Send(message("k", `{}`))
			w := h.StartWorker()
			elapse(time.Second)
			if took := w.Stop(); took > want {
				t.Errorf("DrainTimeout %v: shutdown took %v, want at most %v", drain, took, want)
			}
			elapse(time.Hour)
		})
	}
}

// The process may keep running after Run returns, for example to do other work, so an abandoned handler must keep its
// claim.
func TestShutdownDoesNotReleaseClaimOfRunningHandler(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ *testing.T, h *harness) {
		h.Handle = workertest.HandlerHangingFor(10 * time.Minute)
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(time.Second)
		next := h.StartWorker()
		defer next.Stop()
		elapse(9 * time.Minute)
		h.WantState("k", store.StateInProgress)
		elapse(time.Hour)
		h.WantRuns("k", 1)
		h.WantState("k", store.StateCompleted)
		h.WantQueueEmpty()
	})
}

// Shutdown interrupts the handler under each recovery mode. The next worker completes the operation, except under
// AtMostOnce.
func TestHandlerInterruptedByShutdownFollowsRecoveryMode(t *testing.T) {
	lookup := reconcile.Lookup(10*time.Second, reconcile.Step("pay", workertest.FixedLookup(true, nil)))
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		begins   bool
		state    store.State
		runs     int // total number of times the side effect runs
	}{
		"rerun":                   {dedupe.AtLeastOnce(), false, store.StateRetryable, 2},
		"same key":                {dedupe.SameKey(24 * time.Hour), true, store.StateRetryable, 2},
		"lookup, no step started": {lookup, false, store.StateRetryable, 2},
		"lookup, step started":    {lookup, true, store.StateUnknown, 1},
		"no_rerun":                {dedupe.AtMostOnce(), false, store.StateUnknown, 1},
		"explicitly unknown":      {lookup, true, store.StateUnknown, 1},
		"not committed":           {lookup, true, store.StateRetryable, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.Config.Recovery, h.Config.Dedupe.MaxAttempts = c.recovery, 1
				var runs atomic.Int32 // If the lookup finds the step, the handler is rerun but the step is not.
				h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					if runs.Add(1) > 1 {
						return "done", nil
					}
					<-ctx.Done()
					switch name {
					case "explicitly unknown":
						return "", dedupe.Unknown(ctx.Err())
					case "not committed":
						return "", dedupe.NotCommitted(ctx.Err())
					}
					return "", ctx.Err()
				}
				if c.begins {
					h.Handle = workertest.SingleStepHandler(h.Handle)
				}
				h.Queue.Send(message("k", `{"amount":1}`))
				w := h.StartWorker()
				elapse(time.Second)
				w.Stop()
				h.WantState("k", c.state)
				if rec := h.Store.PeekRecord(keyOf("k")); rec.Retry.Attempt != 0 {
					t.Errorf("got %d attempts, want the interrupted attempt not to count", rec.Retry.Attempt)
				}
				e := h.FirstEvent("m-k")
				if e.Disposition != queue.Nacked || (e.Delay == 0) != (c.state == store.StateRetryable) {
					t.Errorf("got %+v", e)
				}
				h.RunWorkerFor(time.Hour)
				if got := int(runs.Load()); got != c.runs {
					t.Errorf("the side effect ran %d times, want %d", got, c.runs)
				}
				if name == "no_rerun" { // AtMostOnce has no lookup, so the operation needs attention.
					h.WantState("k", store.StateUnknown)
					return
				}
				h.WantState("k", store.StateCompleted)
				h.WantQueueEmpty()
			})
		})
	}
}

// A stopping worker logs what it is waiting for.
func TestDrainLogsProgress(t *testing.T) {
	onExclusiveQueue(t, func(t *testing.T, h *harness) {
		var log basetest.SyncBuffer
		h.Config.Logger, h.Config.Workers, h.Config.DrainTimeout = slog.New(slog.NewTextHandler(&log, nil)), 3,
			23*time.Second
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, o order) (string, error) {
			return "done", wait(ctx, time.Duration(o.Amount)*time.Second)
		}
		for i, amount := range []int{60, 8, 13} {
			h.Queue.Send(message(fmt.Sprint("k", i), fmt.Sprintf(`{"amount":%d}`, amount)))
		}
		w := h.StartWorker()
		elapse(time.Second)
		h.Queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`)) // These wait for a slot.
		elapse(time.Microsecond)
		w.Stop()
		text := log.String()
		for _, want := range []string{
			`msg="stopping: no longer receiving or starting messages" operation=pay`,
			`msg="stopping: waiting for handlers" operation=pay running=3 held=3 left=18s then="cancel handlers" ` +
				`oldest_runs_for=6s key_hash=`,
			`running=2 held=2 left=13s`,
			`running=1 held=1 left=8s`,
			`running=1 held=1 left=3s`,
			`msg=stopped operation=pay took=23s held=0 received=5 acked=2 nacked=3 abandoned=0 dead_lettered=0`,
		} {
			if !strings.Contains(text, want) {
				t.Errorf("the log does not contain %s:\n%s", want, text)
			}
		}
		if strings.Contains(text, "abandoning a running handler") {
			t.Errorf("the log warns about abandoning a handler that returned:\n%s", text)
		}
		if n := strings.Count(text, "waiting for handlers"); n != 4 {
			t.Errorf("progress was logged %d times, want 4:\n%s", n, text)
		}
	})
}

func TestDrainLogsAbandonedHandlers(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var log basetest.SyncBuffer
		h.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		release := make(chan struct{})
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			<-release
			return "too late", nil
		}
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Second)
		w.Stop()
		for _, want := range []string{
			`left=2s then="abandon handlers"`,
			`WARN msg="stopping: abandoning a running handler; its side effect may still happen" operation=pay ` +
				`key_hash=`,
			`msg=stopped operation=pay took=22s held=0 received=1 acked=0 nacked=0 abandoned=1 dead_lettered=0`,
		} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("the log does not contain %s:\n%s", want, log.String())
			}
		}
		h.WantState("k", store.StateInProgress)
		close(release)
	})
}

// namedSource is a source that reports a name in its capabilities.
type namedSource struct{ queue.Source }

func (namedSource) Describe() queue.Capabilities {
	return queue.Capabilities{Name: "the queue refunds"}
}

// Even on an empty queue, a worker logs that it has started and whether it uses lookups to resolve unknown outcomes.
func TestWorkerLogsWhenItStartsReceiving(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"lookups=false", "lookups=true"} {
		inBubble(t, func(t *testing.T, h *harness) {
			var log basetest.SyncBuffer
			h.Source, h.Config.Logger = namedSource{h.Queue}, slog.New(slog.NewTextHandler(&log, nil))
			if by == "lookups=true" {
				h.UseLookup(workertest.FixedLookup(false, nil))
			}
			h.RunWorkerFor(time.Minute)
			want := `level=INFO msg=receiving operation=pay from="the queue refunds" workers=`
			got := log.String()
			if strings.Count(got, "msg=receiving") != 1 || !strings.Contains(got, want) || !strings.Contains(got, by) {
				t.Errorf("got %s, want exactly one line with %s and %q", got, want, by)
			}
		})
	}
}
