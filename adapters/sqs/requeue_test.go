package sqs_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestFinalDeliveryDuringCloseIsDeadLetteredWithKeyAndReason(t *testing.T) {
	for _, c := range []struct{ atStart, limit, wantDead int }{{1, 1, 1}, {2, 2, 0}, {1, 2, 0}} {
		limit, wantDead := c.limit, c.wantDead
		inBubble(t, func(t *testing.T, h *harness) {
			h.setReceiveLimit(c.atStart)
			s := h.openChecked()
			h.setReceiveLimit(limit)
			elapse(2 * time.Minute)
			s.Describe().Inherit(queue.ConsumerSettings{
				IdentityOf: func(m *queue.Message) string { return `{"key":"` + string(m.Body) + `"}` },
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if got, _ := s.Receive(ctx, 1); len(got) > 0 {
				t.Fatalf("got %v, want a poll that is still running", got)
			}
			wait := runAsync(func() { closeSource(t, s) })
			elapse(time.Second)
			h.send("k")
			wait()

			h.wantLeft(1 - wantDead)
			dead := h.server.Messages("work-dead")
			if len(dead) != wantDead {
				t.Fatalf("limit %d: got %d dead letters, want %d", limit, len(dead), wantDead)
			}
			for _, m := range dead {
				reason, identity := m.Attributes[deadletter.AttributeReason], m.Attributes[deadletter.AttributeIdentity]
				if reason != deadletter.Exhausted || identity != `{"key":"k"}` {
					t.Errorf("got the reason %q and the identity %q, want both", reason, identity)
				}
			}
		})
	}
}

func TestCloseDoesNotDelayMessagePastRetentionPeriod(t *testing.T) {
	withAttributes(t, map[string]string{"MessageRetentionPeriod": "60"}, func(t *testing.T, h *harness) {
		h.setReceiveLimit(3) // With this limit, the redelivery delay would normally be 25s.
		s := h.openChecked()
		h.send("k")
		elapse(50 * time.Second)
		if _, err := s.Receive(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		closeSource(t, s)
		if m := h.server.Messages("work")[0]; m.VisibleAt.Sub(m.SentAt) > 54*time.Second {
			t.Errorf("the message becomes visible %v after it was sent, want at most 54s", m.VisibleAt.Sub(m.SentAt))
		}
	})
}
