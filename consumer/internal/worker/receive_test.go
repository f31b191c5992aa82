package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// If Receive keeps failing immediately, the worker backs off instead of spinning, limits its logging, reports the error
// in Health, and recovers once the error clears.
// Reported elsewhere: a missing queue made the poller spin. https://github.com/bbc/sqs-consumer/issues/273
func TestWorkerBacksOffWhenReceiveFailsImmediately(t *testing.T) {
	for _, c := range []struct {
		name string
		err  error
	}{
		{"queue missing", fmt.Errorf("%w: the queue does not exist", queue.ErrMisconfigured)},
		{"credentials missing", fmt.Errorf("%w: no credentials", queue.ErrMisconfigured)},
		{"access denied", fmt.Errorf("%w: access denied", queue.ErrMisconfigured)},
		{"DNS", errors.New("no such host")},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *harness) {
				var log basetest.SyncBuffer
				r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
				var failing atomic.Bool
				failing.Store(true)
				r.Queue.Faults.Receive = func(int) error {
					if failing.Load() {
						return c.err
					}
					return nil
				}
				w := r.StartWorker()
				elapse(30 * time.Second)
				if n := r.Queue.CallCount("receive"); n < 4 || n > 15 {
					t.Errorf("%d calls in 30s, want the worker to back off", n)
				}
				if n := strings.Count(log.String(), "\n"); n > 20 {
					t.Errorf("%d lines in the log, want at most 20", n)
				}
				needs := strings.Contains(log.String(), "needs_attention=true")
				if needs != errors.Is(c.err, queue.ErrMisconfigured) {
					t.Errorf("the log has needs_attention=%v, want the opposite", needs)
				}
				if h := w.Health(); h.Ready() || !errors.Is(h.ReceiveErr, c.err) {
					t.Errorf("health %+v, want it not ready, with the cause", h)
				}
				failing.Store(false)
				r.Queue.Send(message("k", `{"amount":1}`))
				elapse(31 * time.Second)
				if h := w.Health(); !h.Ready() {
					t.Errorf("health %+v, want it ready within the maximum backoff delay", h)
				}
				w.Stop()
				r.WantRuns("k", 1)
			})
		})
	}
}

// A successful receive resets the backoff, so the next failure starts with a short delay again.
func TestReceiveBackoffIsReset(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Faults.Receive = func(call int) error {
			if call < 10 || call == 12 {
				return errBroken
			}
			return nil
		}
		h.Queue.Send(message("a", `{"amount":1}`))
		w := h.StartWorker()
		elapse(3 * time.Minute)
		h.WantRuns("a", 1)
		h.Queue.Send(message("b", `{"amount":1}`))
		elapse(time.Millisecond)
		h.Queue.Send(message("c", `{"amount":1}`))
		elapse(time.Second)
		w.Stop()
		h.WantRuns("c", 1)
	})
}

// Receive blocks on an empty queue, so the absence of errors is the only sign of health. The worker is ready
// immediately, and becomes ready again some time after an error.
func TestWorkerBecomesReadyOnEmptyQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Queue.Faults.Receive = func(call int) error {
			if call == 1 {
				elapse(time.Minute)
				return errBroken
			}
			return nil
		}
		w := r.StartWorker()
		elapse(time.Second)
		if h := w.Health(); !h.Ready() {
			t.Errorf("health %+v, want a new worker on an empty queue to be ready", h)
		}
		elapse(time.Minute)
		if h := w.Health(); h.Ready() {
			t.Errorf("health %+v, want it not ready after an error", h)
		}
		elapse(35 * time.Second)
		if h := w.Health(); !h.Ready() {
			t.Errorf("health %+v, want it ready again even though no message arrived", h)
		}
		w.Stop()
		if h := w.Health(); h.Ready() {
			t.Errorf("health %+v, want a stopped worker not to be ready", h)
		}
	})
}

// lastPollSource is a source that reports when its broker last responded.
type lastPollSource struct {
	*fakeQueue

	at func() time.Time
}

func (p lastPollSource) Describe() queue.Capabilities {
	t := p.fakeQueue.Describe()
	t.LastPoll = p.at
	return t
}

func TestWorkerIsNotReadyAfterReceiveErrorUntilBrokerResponds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		var last time.Time
		r.Source = lastPollSource{r.Queue, func() time.Time { return last }}
		r.Queue.Faults.Receive = func(call int) error {
			if call == 1 {
				return errBroken
			}
			return nil
		}
		w := r.StartWorker()
		elapse(time.Hour)
		if h := w.Health(); h.Ready() {
			t.Errorf("health %+v, want it not ready until the broker responds", h)
		}
		last = time.Now()
		if h := w.Health(); !h.Ready() || !h.LastReceive.Equal(last) {
			t.Errorf("health %+v, want it ready with LastReceive %v", h, last)
		}
		w.Stop()
	})
}

// A failed ack is not a handler failure. The message is redelivered, and its result is replayed from the record.
func TestAckFailureDoesNotCountAsHandlerFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, r *harness) {
		r.Queue.Faults.Ack = func(m *queue.Message) error {
			if m.ReceiveCount == 1 {
				return errBroken
			}
			return nil
		}
		r.Queue.Send(message("k", `{"amount":1}`))
		w := r.StartWorker()
		elapse(time.Minute)
		if h := w.Health(); h.SettleFailures != 1 {
			t.Errorf("%d failures to settle messages, want 1", h.SettleFailures)
		}
		w.Stop()
		r.WantRuns("k", 1)
		rec := r.Store.PeekRecord(keyOf("k"))
		if rec.State != store.StateCompleted || rec.Retry.Attempt != 1 {
			t.Errorf("record %s at attempt %d, want it completed on the first attempt", rec.State, rec.Retry.Attempt)
		}
		es := r.EventsFor("m-k")
		if len(es) != 2 || !errors.Is(es[0].Err, errBroken) || !es[1].Skipped {
			t.Errorf("got %+v, want a failed ack, then a replay", es)
		}
		r.WantQueueEmpty()
	})
}

// A worker with default settings has only a few messages at a time, even if the queue contains 100,000.
// Reported elsewhere: a worker loaded the whole queue. https://github.com/AlexeyBogdan95/SqsPoller/issues/49
func TestNumberOfMessagesInFlightIsBounded(t *testing.T) {
	basetest.SkipIfShort(t)
	inCostlyBubble(t, func(t *testing.T, r *harness) {
		body := []byte(`{"amount":1,"pad":"` + strings.Repeat("x", 200<<10) + `"}`) // shared by all messages
		for i := range 100_000 {
			m := message(fmt.Sprint("k", i), "")
			m.Body = body
			r.Queue.Entries = append(r.Queue.Entries, &workertest.QueueEntry{Message: m, VisibleAt: time.Now()})
		}
		r.Handle = workertest.SlowHandler(time.Second)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		w := r.StartWorker()
		elapse(10500 * time.Millisecond)
		synctest.Wait() // Handlers may finish at this very instant, so let the next ones start before measuring.
		runtime.GC()
		runtime.ReadMemStats(&after)
		if h := w.Health(); h.InFlight > 26 || h.Running > 16 || h.Running < 10 {
			t.Errorf("health %+v, want at most 26 in flight and 16 running", h)
		}
		w.Stop()
		most := r.ifShared(16+20, 26) // On a shared queue, up to 20 pending acks do not count against capacity.
		if r.Queue.MaxInFlight > most || r.MaxConcurrent != 16 {
			t.Errorf("peaks: %d in flight, %d running; want %d and 16", r.Queue.MaxInFlight, r.MaxConcurrent, most)
		}
		if n := len(r.IDsInRunOrder()); n < 9*16 {
			t.Errorf("%d handlers ran in ten seconds, want 16 per second", n)
		}
		if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 32<<20 {
			t.Errorf("the heap grew by %d bytes, want at most 32 MiB", grown)
		}
	})
}

// misbehavingSource violates the Source contract: it can return an empty batch with no error, or more messages than
// requested.
type misbehavingSource struct {
	*fakeQueue

	empty atomic.Bool
	more  int
	calls atomic.Int32
}

func (c *misbehavingSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	c.calls.Add(1)
	if c.empty.Load() {
		return nil, ctx.Err()
	}
	return c.fakeQueue.Receive(ctx, limit+c.more)
}

func TestWorkerToleratesEmptyAndOversizedBatches(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		src := &misbehavingSource{fakeQueue: h.Queue, more: 100}
		src.empty.Store(true)
		h.Source = src
		w := h.StartWorker()
		elapse(30 * time.Second)
		if n := src.calls.Load(); n > 15 {
			t.Errorf("%d calls in 30s to a source that returns empty batches, want the worker to back off", n)
		}
		src.empty.Store(false)
		h.SendMany("k", 300)
		elapse(time.Minute)
		w.Stop()
		h.WantQueueEmpty()
	})
}

// Brokers charge per request, so a worker must receive in batches even when it is constantly busy.
func TestBusyWorkerReceivesInBatches(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		d := workertest.NewSeededRand(1)
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "done", wait(ctx, d.DurationBelow(400*time.Millisecond))
		}
		h.SendMany("k", 2000)
		h.RunWorkerFor(20 * time.Second)
		done := len(h.IDsInRunOrder())
		if done < 1000 {
			t.Errorf("%d handlers ran in 20s, want at least 1000", done)
		}
		if n := h.Queue.CallCount("receive"); n > done/4 {
			t.Errorf("%d calls for %d messages, want batches", n, done)
		}
	})
}

// A panic in a source fails only that call. The process keeps running, and each message takes effect once.
func TestSourcePanicFailsOnlyThatCall(t *testing.T) {
	for _, call := range []string{"receive", "ack", "nack", "extend", "dead-letter", "close"} {
		t.Run(call, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				fault := func(*queue.Message) error {
					if h.Queue.CallCount(call) == 1 {
						panic("no such broker: " + workertest.SecretBody)
					}
					return nil
				}
				switch call {
				case "receive":
					h.Queue.Faults.Receive = func(int) error { return fault(nil) }
				case "ack":
					h.Queue.Faults.Ack = fault
				case "nack":
					h.Queue.Faults.Nack = fault
				case "extend":
					h.Queue.Faults.Extend = fault
				case "dead-letter":
					h.Queue.Faults.DeadLetter = fault
				case "close":
					h.Queue.Faults.Close = func() error { panic("no such broker: " + workertest.SecretBody) }
				}
				failed := false
				h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "again" && !failed {
						failed = true
						return "", errors.New("later")
					}
					return "done", wait(ctx, time.Minute)
				}
				h.Queue.Send(message("k", `{"amount":1}`), message("again", `{"amount":1}`),
					queue.Message{ID: "m-none", Body: []byte(`{}`)})
				w := h.StartWorker()
				elapse(time.Hour)
				w.Cancel()
				err := <-w.Done
				closing := call == "close"
				if closing != (err != nil && strings.Contains(err.Error(), "the source panicked")) ||
					err != nil && strings.Contains(err.Error(), workertest.SecretBody) {
					t.Errorf("Run returned %v", err)
				}
				h.WantRuns("k", 1)
				h.WantRuns("again", 2)
				if left, dead := h.Queue.UnsettledCount(), h.Queue.DeadLetters(); left != 0 || len(dead) != 1 {
					t.Errorf("%d messages left, %d dead letters, want 0 and 1", left, len(dead))
				}
			})
		})
	}
}

// nilMessageSource is a source that includes a nil message in every batch.
type nilMessageSource struct{ *fakeQueue }

func (n nilMessageSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := n.fakeQueue.Receive(ctx, limit)
	return slices.Insert(msgs, 0, nil), err
}

func TestNilMessageFromSourceIsLoggedAndIgnored(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var log basetest.SyncBuffer
		h.Source, h.Config.Logger = nilMessageSource{h.Queue}, slog.New(slog.NewTextHandler(&log, nil))
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(time.Minute)
		if !strings.Contains(log.String(), "a nil message") {
			t.Errorf("got log %q, want it to mention a nil message", log.String())
		}
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
	})
}

// prefetchingSource is a source that returns one message per call and always reports another poll in flight.
type prefetchingSource struct{ *fakeQueue }

func (p prefetchingSource) Describe() queue.Capabilities {
	caps := p.fakeQueue.Describe()
	caps.Prefetching = func() int { return 1 }
	return caps
}

func (p prefetchingSource) Receive(ctx context.Context, _ int) ([]*queue.Message, error) {
	return p.fakeQueue.Receive(ctx, 1)
}

// If a poll is already in flight, waiting for room for a larger batch saves no request. It also risks having the source
// requeue the messages because the worker did not collect them.
func TestInFlightPollsAreCollectedImmediately(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		const workers = 8
		h.Source = prefetchingSource{h.Queue}
		h.Config.Workers = workers
		h.Handle = workertest.SlowHandler(5 * time.Second)
		for i := range workers {
			h.Queue.Send(message(fmt.Sprint("key", i), `{"amount":1}`))
		}
		w := h.StartWorker()
		elapse(time.Millisecond)
		if got := w.Health().Running; got != workers {
			t.Errorf("got %d running handlers, want %d", got, workers)
		}
		w.Stop()
	})
}
