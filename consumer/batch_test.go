package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// handleAll passes all visible messages to HandleBatch. If a goroutine leaks, the synctest bubble fails the test.
func (h *harness) handleAll(ctx context.Context, c *consumer.Consumer) []consumer.Event {
	h.T.Helper()
	msgs, _, _ := h.Queue.TakeVisible(1000)
	batch, err := c.HandleBatch(ctx, msgs)
	events := batch.Events
	if err != nil || len(events) != len(msgs) {
		h.T.Fatalf("got %d events and %v, want %d", len(events), err, len(msgs))
	}
	for i, e := range events {
		if e.MessageID != msgs[i].ID {
			h.T.Errorf("event %d is for message %s, want %s", i, e.MessageID, msgs[i].ID)
		}
	}
	return events
}

func wantDispositions(t *testing.T, events []consumer.Event, want string) {
	t.Helper()
	var got []string
	for _, e := range events {
		got = append(got, e.Disposition.String())
	}
	if strings.Join(got, " ") != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestHandleBatchSettlesEachMessageAndKeepsGroupsInOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "b" && op.Attempt() == 1 {
				return "", errPlain
			}
			return "done", wait(ctx, 2*time.Minute) // longer than the visibility timeout and the lease
		}
		c := h.NewConsumer()
		h.handleAll(t.Context(), c) // an empty batch
		h.Queue.Send(message("k", `{}`), message("k", `{}`), message("bad", `{`))
		h.Queue.Send(workertest.MessagesInGroup("g", "a", "b", "c")...)
		wantDispositions(t, h.handleAll(t.Context(), c), "acked acked dead-lettered acked nacked nacked")
		h.WantRuns("k", 1)
		h.WantRuns("c", 0)
		elapse(time.Minute)
		wantDispositions(t, h.handleAll(t.Context(), c), "acked acked")
		if h.Queue.UnsettledCount() != 0 || h.Queue.Closed {
			t.Error("want the queue empty and the source open")
		}
	})
}

func TestHandleBatchLimitsConcurrencyToWorkers(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 3
		h.Handle = workertest.SlowHandler(5 * time.Second)
		for i := range 50 {
			h.Queue.Send(message(fmt.Sprint("k", i), `{}`))
		}
		h.handleAll(t.Context(), h.NewConsumer())
		h.WantQueueEmpty()
		if h.MaxConcurrent != 3 {
			t.Errorf("got %d concurrent handlers, want 3", h.MaxConcurrent)
		}
	})
}

func TestHandleBatchNacksPromptlyWhenStoreIsDown(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.FailAllCalls(errBroken)
		h.Queue.Send(message("k", `{}`))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		e := h.handleAll(ctx, h.NewConsumer())[0]
		if e.Disposition != queue.Nacked || e.Delay == 0 || !errors.Is(e.Err, errBroken) || ctx.Err() != nil {
			t.Errorf("got %+v, want a prompt nack with a delay and the store's error", e)
		}
	})
}

func TestHandleBatchRecordsOutcomesAfterCancellation(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		stuck := make(chan struct{})
		defer close(stuck)
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			<-ctx.Done()
			switch op.Key().ID {
			case "paid":
				return "done", nil
			case "deaf":
				<-stuck
			}
			return "", ctx.Err()
		}
		h.Queue.Send(message("paid", `{}`), message("cut", `{}`), message("deaf", `{}`))
		ctx, cancel := context.WithCancel(t.Context()) // Avoid a deadline, which would act as the handler timeout.
		defer time.AfterFunc(time.Second, cancel).Stop()
		wantDispositions(t, h.handleAll(ctx, h.NewConsumer()), "acked nacked abandoned")
		h.WantState("paid", store.StateCompleted)
		if got := h.Store.PeekRecord(keyOf("cut")).Retry.Attempt; got != 0 {
			t.Errorf("got %d attempts, want 0 because an interrupted attempt does not count", got)
		}
	})
}

func TestHandleBatchRejectsNilMessageWithoutSideEffects(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Send(message("k", `{}`))
		msgs, _, _ := h.Queue.TakeVisible(1)
		if _, err := h.NewConsumer().HandleBatch(t.Context(), append(msgs, nil)); err == nil {
			t.Error("a nil message was accepted")
		}
		if got := h.Queue.Journal.All(); len(got) != 0 {
			t.Errorf("got %q, want no calls", got)
		}
	})
}

// If the messages were not nacked with a delay, they would use up one receive per visibility timeout until someone
// fixed the configuration.
func TestHandleBatchNacksOnFailedCheckAndFailsOnlyIfMisconfigured(t *testing.T) {
	t.Parallel()
	for cause, wantErr := range map[error]error{dedupe.ErrMisconfigured: dedupe.ErrMisconfigured, errBroken: nil} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Store.CheckErr = cause
			h.Queue.Send(message("k", `{}`))
			msgs, _, _ := h.Queue.TakeVisible(1)
			batch, err := h.NewConsumer().HandleBatch(t.Context(), msgs)
			if !errors.Is(err, wantErr) || !errors.Is(batch.CheckErr, cause) {
				t.Errorf("got %v and the CheckErr %v, want %v and %v", err, batch.CheckErr, wantErr, cause)
			}
			wantDispositions(t, batch.Events, "nacked")
			if got := batch.Events[0].Delay; got < 15*time.Second {
				t.Errorf("got a delay of %v, want an outage backoff of at least 15s", got)
			}
			h.WantRuns("k", 0)
		})
	}
}

func TestHandleBatchReportsHandlerThatIsStillRunning(t *testing.T) {
	t.Parallel()
	for deaf, want := range map[bool]string{true: "a handler", false: ""} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				<-ctx.Done()
				if deaf {
					elapse(time.Minute)
				}
				return "", ctx.Err()
			}
			h.Config.Dedupe.LogRawKeys = true
			h.Queue.Send(message("k", `{}`))
			msgs, _, _ := h.Queue.TakeVisible(1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			batch, err := h.NewConsumer().HandleBatch(ctx, msgs)
			if deaf && !strings.Contains(batch.LeakedCall, `key "k"`) {
				t.Errorf("got %q, want the raw key", batch.LeakedCall)
			}
			if got, _, _ := strings.Cut(batch.LeakedCall, " of "); err != nil || got != want {
				t.Errorf("got %q and %v, want %q", batch.LeakedCall, err, want)
			}
			elapse(time.Hour)
		})
	}
}

// With a maxReceiveCount of 5, SQS would dead-letter the message instead of delivering it a sixth time.
func TestHandleBatchSurvivesHourLongStoreOutageInFiveDeliveries(t *testing.T) {
	t.Parallel()
	for name, breakStore := range map[string]func(*workertest.Store){
		"calls fail":            func(s *workertest.Store) { s.FailAllCalls(errBroken) },
		"calls hang":            func(s *workertest.Store) { s.Latency = time.Hour },
		"the first check fails": func(s *workertest.Store) { s.CheckErr = errBroken },
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			breakStore(h.Store)
			h.Queue.Send(message("k", `{}`))
			c, began := h.NewConsumer(), time.Now()
			for range 4 {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				e := h.handleAll(ctx, c)[0]
				cancel()
				if e.Disposition != queue.Nacked || e.Err == nil {
					t.Fatalf("%s: got %+v, want a nack with the store's error", name, e)
				}
				elapse(e.Delay)
			}
			if got := time.Since(began); got < time.Hour {
				t.Errorf("%s: the fifth delivery comes after %v, want at least an hour", name, got)
			}
			h.WantRuns("k", 0)
		})
	}
}

// Once ctx is done, messages can only be requeued without a delay. Leaving them untouched keeps them hidden for longer,
// until their visibility timeout expires.
func TestHandleBatchReturnsErrorIfCanceledDuringStartupCheck(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Store.CheckErr = context.Canceled
		h.Queue.Send(message("k", `{}`))
		msgs, _, _ := h.Queue.TakeVisible(1)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := h.NewConsumer().HandleBatch(ctx, msgs); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the startup check's error", err)
		}
	})
}

func TestHandleBatchDistinguishesHungStoreFromShortDeadline(t *testing.T) {
	t.Parallel()
	for deadline, hangs := range map[time.Duration]bool{5 * time.Millisecond: false, 5 * time.Second: true} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Store.Latency, h.Config.Workers = 2*deadline, 1
			h.Queue.Send(message("claiming", `{}`))
			h.Queue.Send(message("waiting", `{}`))
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			for i, e := range h.handleAll(ctx, h.NewConsumer()) {
				if e.Disposition != queue.Nacked || (e.Delay > 0) != hangs {
					t.Errorf("message %d after %v: got %v with delay %v", i, deadline, e.Disposition, e.Delay)
				}
			}
		})
	}
}

// Interrupting a handler at the deadline leaves its outcome unknown, so HandleBatch reserves more time for running
// handlers than a shutdown does.
func TestHandleBatchStopsStartingHandlers25SecondsBeforeDeadline(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		h.Config.Workers, h.Handle = 1, workertest.SlowHandler(10*time.Second)
		h.SendMany("k", 10)
		messages, err := h.Queue.Receive(ctx, 10)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := h.NewConsumer().HandleBatch(ctx, messages); err != nil {
			t.Fatal(err)
		}
		if n := len(h.IDsInRunOrder()); n != 7 {
			t.Errorf("got %d runs, want 7, with the last starting 30s before the deadline", n)
		}
	})
}
