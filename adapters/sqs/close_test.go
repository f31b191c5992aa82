package sqs_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func closeSource(t *testing.T, s *adapter.Source) {
	t.Helper()
	if err := s.Close(t.Context()); err != nil {
		t.Errorf("close: %v", err)
	}
}

func TestCloseRequeuesHeldMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{VisibilityTimeout: time.Hour})
		h.sendMany(23)
		msgs := h.take(s, 23)
		if err := s.Ack(t.Context(), msgs[0]); err != nil {
			t.Fatal(err)
		}
		if err := s.Nack(t.Context(), msgs[1], 10*time.Minute); err != nil {
			t.Fatal(err)
		}
		h.server.ResetCalls()
		closeSource(t, s)
		if got := h.server.CallCount("ChangeMessageVisibilityBatch"); got != 3 {
			t.Errorf("got %d calls to requeue 21 messages, want 3", got)
		}
		for _, m := range h.left() {
			if hidden := m.VisibleAt.After(time.Now()); hidden != (m.ID == msgs[1].ID) {
				t.Errorf("message %s is hidden: %v; want all but the nacked one visible", m.ID, hidden)
			}
		}
		closeSource(t, s)
		for what, err := range map[string]error{
			"ack": s.Ack(t.Context(), msgs[2]), "nack": s.Nack(t.Context(), msgs[2], 0),
			"extend": s.Extend(t.Context(), msgs[2]),
		} {
			if err == nil {
				t.Errorf("%s after close: got no error", what)
			}
		}
	})
}

func TestCloseRequeuesExtendedMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		elapse(20 * time.Second)
		if err := s.Extend(t.Context(), m); err != nil {
			t.Fatal(err)
		}
		elapse(20 * time.Second)
		closeSource(t, s)
		h.wantVisible(1)
	})
}

// Once a message's visibility timeout has expired, another worker may hold it, so Close must not requeue it.
func TestCloseIgnoresMessageHeldByAnotherWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s, other := h.open(adapter.Config{}), h.open(adapter.Config{})
		h.send("body")
		h.take(s, 1)
		elapse(31 * time.Second)
		h.take(other, 1)
		h.server.ResetCalls()
		closeSource(t, s)
		if got := h.server.CallCount("ChangeMessageVisibilityBatch"); got != 0 {
			t.Errorf("got %d calls, want none after the visibility timeout expired", got)
		}
		if m := h.left()[0]; !m.InFlight {
			t.Error("the other worker's message was made visible")
		}
	})
}

// Close sends any acks that are still pending.
func TestCloseFlushesPendingAcks(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{}).WithBatchWindow(time.Hour)
		h.sendMany(3)
		msgs := h.take(s, 3)
		h.server.Inject(awstest.Delay("DeleteMessageBatch", 5*time.Second, 0).Once())
		var wait []func()
		for _, m := range msgs {
			wait = append(wait, runAsync(func() {
				if err := s.Ack(t.Context(), m); err != nil {
					t.Errorf("ack: %v", err)
				}
			}))
			synctest.Wait()
		}
		closeSource(t, s)
		h.wantLeft(0)
		for _, w := range wait {
			w()
		}
	})
}

// Close does not requeue a message that is being deleted, because another worker would run it again.
func TestCloseDoesNotRequeueMessageBeingDeleted(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s, other := h.open(adapter.Config{}), h.open(adapter.Config{})
		h.send("body")
		m := h.take(s, 1)[0]
		h.server.Inject(awstest.Delay("DeleteMessageBatch", 5*time.Second, 0).Once())
		acked := runAsync(func() {
			if err := s.Ack(t.Context(), m); err != nil {
				t.Errorf("ack: %v", err)
			}
		})
		synctest.Wait()
		got := 0
		received := runAsync(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			msgs, _ := other.Receive(ctx, 10)
			got = len(msgs)
		})
		closeSource(t, s)
		acked()
		received()
		if got != 0 {
			t.Error("another worker got the message while it was being deleted")
		}
		h.wantLeft(0)
	})
}

// Close waits for an in-flight poll and requeues its messages. In each case, the poll starts one second before Close.
func TestCloseWaitsForThePoll(t *testing.T) {
	for _, c := range []struct {
		wait, latency, want time.Duration
		hidden              bool
	}{
		{0, 500 * time.Millisecond, 500 * time.Millisecond, false},
		{0, 21 * time.Second, 21 * time.Second, false},
		{0, 25 * time.Second, 22 * time.Second, true}, // The poll is aborted, so the client never sees the message.
		{2 * time.Second, 10 * time.Second, 4 * time.Second, true},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{WaitTime: c.wait})
			h.send("body")
			h.server.Inject(awstest.Delay("ReceiveMessage", 0, time.Second+c.latency).Once())
			h.receiveAndCancel(s, 10)
			before := time.Now()
			closeSource(t, s)
			if got := time.Since(before); got != c.want {
				t.Errorf("%+v: close took %v, want %v", c, got, c.want)
			}
			if got := h.left()[0].InFlight; got != c.hidden {
				t.Errorf("%+v: hidden %v, want %v", c, got, c.hidden)
			}
		})
	}
}

// Even if the network hangs, Close returns by its context's deadline, and all goroutines eventually exit.
func TestCloseRespectsContextDeadline(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("body")
		h.take(s, 1)
		h.server.Inject(awstest.Delay("ChangeMessageVisibilityBatch", 24*time.Hour, 0))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		before := time.Now()
		_ = s.Close(ctx) // Either a context error or a requeue error is acceptable.
		if got := time.Since(before); got > 3*time.Second {
			t.Errorf("close took %v, want it to return by the context's deadline", got)
		}
		elapse(time.Minute)
	})
}

func TestRequeueFailureOnCloseIsLogged(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.send("secret body")
		m := h.take(s, 1)[0]
		h.server.Inject(awstest.FailBefore("ChangeMessageVisibilityBatch", http.StatusForbidden, "AccessDenied"))
		closeSource(t, s)
		if err := s.Ack(t.Context(), m); err == nil || !strings.Contains(err.Error(), "closed") {
			t.Errorf("ack after close: got %v, want an error saying that the source is closed", err)
		}
		log := h.log.String()
		if !strings.Contains(log, "requeued") ||
			!strings.Contains(log, "AccessDenied") || strings.Contains(log, "secret") {
			t.Errorf("got log %q, want the requeue failure without the message body", log)
		}
	})
}

// A source fetches the queue's settings before its first poll. Close must interrupt that call too.
func TestCloseInterruptsReceiveFetchingQueueSettings(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.server.Inject(awstest.Delay("GetQueueAttributes", 20*time.Second, 0).Once())
		began := time.Now()
		wait := runAsync(func() {
			_, err := s.Receive(t.Context(), 10)
			if err == nil || !strings.Contains(err.Error(), "closed") {
				t.Errorf("got %v, want an error saying that the source is closed", err)
			}
		})
		elapse(time.Second)
		closeSource(t, s)
		wait()
		if d := time.Since(began); d > 2*time.Second {
			t.Errorf("receive returned after %v, want it to return as soon as the source is closed", d)
		}
	})
}
