package sqs_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/queue"
)

// A lateSource simulates a frozen process by delaying each extension until the visibility timeout has expired.
type lateSource struct{ *adapter.Source }

func (s lateSource) Extend(ctx context.Context, m *queue.Message) error {
	elapse(s.Describe().VisibilityTimeout)
	return s.Source.Extend(context.WithoutCancel(ctx), m)
}

// The handler can keep running because its lease still protects the payment. Interrupting it would leave an unknown
// outcome for an operator to resolve.
func TestHandlerOutlivesAMissedExtension(t *testing.T) {
	for name, c := range map[string]struct {
		result      error
		deadLetters int
	}{
		"success":        {nil, 0},
		"poison message": {dedupe.Permanent(errors.New("no such account")), 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				var calls atomic.Int32
				h.consumeLate(func(ctx context.Context, _ string, _ int) (string, error) {
					calls.Add(1)
					elapse(20 * time.Second)
					if ctx.Err() != nil {
						t.Errorf("the payment was interrupted: %v", context.Cause(ctx))
					}
					return "paid", c.result
				})
				h.wantLeft(0)
				if got := len(h.server.Messages("work-dead")); got != c.deadLetters || calls.Load() != 1 {
					t.Errorf("got %d dead letters and %d calls, want %d and 1", got, calls.Load(), c.deadLetters)
				}
			})
		})
	}
}

// consumeLate sends one message, and runs a worker with a lateSource for five minutes.
func (h *harness) consumeLate(pay func(context.Context, string, int) (string, error)) {
	h.t.Helper()
	send(h.t, h.client, h.queue, queue.Message{
		Body: []byte("1"), Attributes: []queue.Attribute{{Name: queue.DefaultKeyAttribute, Value: []byte("order-1")}},
	})
	c, err := consumer.New(consumer.Config{
		Operation: "refund", Handler: consumer.Call(pay), Recovery: dedupe.AtMostOnce(),
		Store:  dedupetest.NewMapStore(),
		Source: lateSource{h.open(adapter.Config{VisibilityTimeout: 10 * time.Second})},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		h.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(h.t.Context())
	defer stop()
	time.AfterFunc(5*time.Minute, stop)
	if err := c.Run(ctx); err != nil {
		h.t.Fatal(err)
	}
}
