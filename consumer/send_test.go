package consumer_test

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

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

func TestOutboxMessageIsSentAfterCompletionAndBeforeAck(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var out workertest.RecordingSender
		h.Config.Dedupe.Sender = outbox.SendFunc(func(ctx context.Context, batch store.OutboxBatch) error {
			h.Queue.Journal.Add("send %s", batch.Messages[0].Body)
			return out.Send(ctx, batch)
		})
		h.Handle = workertest.ReplyingHandler
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Second)
		want := []string{
			"store in_progress k", "run k", "store completed k", "send paid", "store completed k", "ack m-k",
		}
		if got := h.Queue.Journal.All(); !slices.Equal(got, want) {
			t.Errorf("got calls %q, want %q", got, want)
		}
		if batch := out.SentBatches()[0]; batch.Replayed || batch.Key != keyOf("k") {
			t.Errorf("got batch %+v, want one from the first run", batch)
		}
		again := message("k", `{"amount":1}`)
		again.ID = "again"
		h.Queue.Send(again)
		elapse(time.Second)
		w.Stop()
		if n := len(out.SentBatches()); n != 1 {
			t.Errorf("sent %d times, want once", n)
		}
		if e := h.FirstEvent("m-k"); e.OutboxSent != 1 || e.OutboxFailed {
			t.Errorf("got %+v, want one message sent", e)
		}
		if e := h.FirstEvent("again"); e.OutboxSent != 0 || !e.Skipped {
			t.Errorf("got %+v, want a replay that sends nothing", e)
		}
		if c := w.Counts(); c.OutboxSent != 1 || c.OutboxFailed != 0 {
			t.Errorf("got %d sent and %d failed, want 1 and 0", c.OutboxSent, c.OutboxFailed)
		}
		h.WantQueueEmpty()
	})
}

// While the sender is failing, the incoming message is not acked. It is redelivered with increasing delays, but its
// handler does not run again.
func TestFailedOutboxSendDelaysAck(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		const failures = 6
		out := workertest.RecordingSender{Fail: func(call int) error {
			switch {
			case call == 2:
				panic("a bug in the sender")
			case call <= failures:
				return errBroken
			}
			return nil
		}}
		h.Config.Dedupe.Sender, h.Handle = outbox.SendFunc(out.Send), workertest.ReplyingHandler
		h.Config.Backoff, h.Config.MaxBackoff = 8*time.Second, 16*time.Second
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(10 * time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		h.WantQueueEmpty()
		es := h.EventsFor("m-k")
		if len(es) != failures+1 {
			t.Fatalf("got %d deliveries, want %d", len(es), failures+1)
		}
		for i, e := range es[:failures] {
			if e.Disposition != queue.Nacked || !e.OutboxFailed || e.Err == nil ||
				e.Delay < 8*time.Second || e.Delay > 9*time.Second<<i || e.Skipped != (i > 0) {
				t.Errorf("delivery %d: got %+v, want a delayed nack because the outbox send failed", i+1, e)
			}
		}
		d := out.SentBatches()
		if len(d) != 1 || !d[0].Replayed {
			t.Errorf("sent %+v, want one batch marked as replayed", d)
		}
		if c := w.Counts(); c.OutboxFailed != failures || c.OutboxSent != 1 || c.Ran != 1 {
			t.Errorf("got counts %+v, want one run, one successful send and every failed send counted", c)
		}
		if rec := h.Store.PeekRecord(keyOf("k")); rec.HasUnsentMessages() {
			t.Error("the record still has unsent outbox messages")
		}
	})
}

// Even a sender outage that lasts for days uses few deliveries, and the worker dead-letters the message with a reason
// before the broker would move it silently. A redrive then sends the outbox messages without rerunning the handler.
func TestMessageIsDeadLetteredIfOutboxSendFailsForADay(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var fixed atomic.Bool
		out := workertest.RecordingSender{Fail: func(int) error {
			if fixed.Load() {
				return nil
			}
			return errors.Join(errBroken, dedupe.ErrNoResult) // as if the sender used its own dedupe client
		}}
		h.Config.Dedupe.Sender, h.Handle = outbox.SendFunc(out.Send), workertest.ReplyingHandler
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(48 * time.Hour)
		h.WantRuns("k", 1)
		d := h.WantDeadLetter("m-k", deadletter.OutboxUnsent)
		n := len(h.EventsFor("m-k"))
		if n < 24 || n > 70 || d.State != rules.StateCompleted || !strings.Contains(d.RedriveAdvice, "not run again") {
			t.Errorf("got %d receives and dead letter %+v, want about 35 receives and redrive advice", n, d.Settlement)
		}
		again := message("k", `{"amount":1}`)
		again.ID = "moved back"
		h.Queue.Send(again)
		time.AfterFunc(time.Second, func() { fixed.Store(true) }) // after the first send has failed
		h.RunWorkerFor(2 * time.Hour)
		h.WantRuns("k", 1)
		if n := len(out.SentBatches()); n != 1 || h.Store.PeekRecord(keyOf("k")).HasUnsentMessages() {
			t.Errorf("sent %d times, want once, after the redrive", n)
		}
	})
}

// If the broker revokes a message during a failed send, the worker does not requeue it. The message's new owner sends
// the outbox messages.
func TestRevokedMessageIsNotRequeuedAfterOutboxFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		revoked := make(chan struct{})
		h.Source = workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}
		h.Config.Dedupe.Sender, h.Handle = outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
			close(revoked)
			return errBroken
		}), workertest.ReplyingHandler
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(5 * time.Second)
		if e := h.FirstEvent("m-k"); e.Disposition != queue.Abandoned || !e.OutboxFailed ||
			h.Queue.CallCount("nack") != 0 {
			t.Errorf("got %+v after %d requeues, want the message abandoned", e, h.Queue.CallCount("nack"))
		}
	})
}

// If shutdown begins after the operation completes, the outbox messages are still sent, subject to a time limit.
func TestOutboxMessageIsSentDuringShutdown(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var out workertest.RecordingSender
		h.Config.Dedupe.Sender = outbox.SendFunc(func(ctx context.Context, batch store.OutboxBatch) error {
			if err := wait(ctx, 18*time.Second); err != nil { // DrainTimeout is 15 s.
				return err
			}
			return out.Send(ctx, batch)
		})
		h.Handle = workertest.ReplyingHandler
		h.Queue.Send(message("k", `{"amount":1}`))
		w := h.StartWorker()
		elapse(time.Second)
		w.Stop()
		if n := len(out.SentBatches()); n != 1 {
			t.Errorf("sent %d times, want once even though DrainTimeout elapsed", n)
		}
		h.WantQueueEmpty()
	})
}

// If the outbox messages are lost, the incoming message must not be redelivered forever or silently dropped.
func TestMessageIsDeadLetteredIfItsOutboxIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var out workertest.RecordingSender
		h.Config.Dedupe.Sender = outbox.SendFunc(out.Send)
		rec := h.abandonedRecord("k", store.Rerun, 1)
		rec.State, rec.Outbox.Count, rec.Result = store.StateCompleted, 1, &dedupe.Result{}
		h.Store.Put(rec)
		h.Queue.Send(message("k", `{"amount":1}`))
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k", 0)
		d := h.WantDeadLetter("m-k", deadletter.OutboxLost)
		if !strings.Contains(d.RedriveAdvice, "by hand") || d.State != rules.StateCompleted {
			t.Errorf("got dead letter %+v, want state completed and advice on manual recovery", d.Settlement)
		}
	})
}

func TestSenderErrorIsLoggedWithoutItsText(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		var log logBuffer
		h.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		h.Config.Observe = func(_ context.Context, e consumer.Event) { fmt.Fprintln(&log, e.Err) }
		h.Config.Dedupe.Sender = outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
			return fmt.Errorf("the broker rejects %s of %s", batch.Messages[0].Body, batch.Key.ID)
		})
		h.Handle = workertest.ReplyingHandler
		h.Queue.Send(message("order-of-ann", `{"amount":1}`))
		h.RunWorkerFor(10 * time.Second)
		got := log.String()
		if strings.Contains(got, "paid") || strings.Contains(got, "order-of-ann") ||
			!strings.Contains(got, "*errors.errorString") {
			t.Errorf("got log %s, want the error type but not the payload or the key", got)
		}
	})
}
