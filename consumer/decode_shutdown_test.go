package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// callBeforeClaim configures the named function, which runs before the claim, to return the error of call.
func (h *harness) callBeforeClaim(name string, call func(context.Context) error) {
	switch name {
	case "KeyFunc":
		h.Config.Key = consumer.KeyFunc(func(ctx context.Context, _ *queue.Message) (string, bool, error) {
			return "k", false, call(ctx)
		})
	case "TenantFunc":
		h.Config.Tenant = consumer.TenantFunc(func(ctx context.Context, _ *queue.Message) (string, error) {
			return "acme", call(ctx)
		})
	case "CreatedAtFunc":
		h.Config.CreatedAt = consumer.CreatedAtFunc(func(ctx context.Context, _ *queue.Message) (time.Time, error) {
			return time.Time{}, call(ctx)
		})
	case "FingerprintInput":
		h.Config.FingerprintInput = func(ctx context.Context, _ *queue.Message) (any, error) { return "", call(ctx) }
	case "decoder":
		decode := func(ctx context.Context, _ *queue.Message) (order, error) { return order{}, call(ctx) }
		h.Config.Handler = consumer.Decode(decode, h.CountAndHandle)
	}
}

// forEachInterruptedFunction runs test with one message, for each function that precedes the claim and each way in
// which it can fail when its context ends. It checks that the message is neither claimed nor reported as invalid.
func forEachInterruptedFunction(t *testing.T, test func(*testing.T, *harness)) {
	t.Helper()
	for _, name := range []string{"KeyFunc", "TenantFunc", "CreatedAtFunc", "FingerprintInput", "decoder"} {
		for kind, fail := range map[string]func() error{
			"plain":     func() error { return errPlain },
			"permanent": func() error { return dedupe.Permanent(errPlain) },
			"retryable": func() error { return dedupe.RetryAfter(errPlain, time.Hour) },
			"panic":     func() error { panic(errPlain) },
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				inBubble(t, func(t *testing.T, h *harness) {
					h.callBeforeClaim(name, func(ctx context.Context) error {
						awaitCancellation(ctx)
						return fail()
					})
					h.Queue.Send(message("k", `{}`))
					test(t, h)
					h.WantState("k", store.StateAbsent)
					if len(h.Events) != 1 || h.Events[0].InvalidReason != "" || h.Events[0].Outcome != 0 {
						t.Errorf("got the events %+v, want one of a valid message without a claim", h.Events)
					}
				})
			})
		}
	}
}

// awaitCancellation waits until ctx ends. Like a network client, it gives up just before a deadline.
func awaitCancellation(ctx context.Context) {
	wait := time.Hour
	if deadline, ok := ctx.Deadline(); ok {
		wait = time.Until(deadline) - time.Millisecond
	}
	_ = workertest.SleepContext(ctx, wait)
}

func TestFunctionInterruptedByShutdownReturnsItsMessage(t *testing.T) {
	t.Parallel()
	forEachInterruptedFunction(t, func(t *testing.T, h *harness) {
		w := h.StartWorker()
		elapse(time.Second)
		if took := w.Stop(); took > 0 && h.Config.FingerprintInput == nil { // Its context lasts through the drain.
			t.Errorf("got a shutdown of %v, want an immediate one", took)
		}
		wantDispositions(t, h.Events, "nacked")
	})
}

func TestFunctionInterruptedByBatchDeadlineReturnsItsMessage(t *testing.T) {
	t.Parallel()
	forEachInterruptedFunction(t, func(t *testing.T, h *harness) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		wantDispositions(t, h.handleAll(ctx, h.NewConsumer()), "nacked")
	})
}

func TestFunctionInterruptedAfterRevocationAbandonsItsMessage(t *testing.T) {
	t.Parallel()
	forEachInterruptedFunction(t, func(t *testing.T, h *harness) {
		revoked := make(chan struct{})
		h.Source = workertest.RevokingSource{Queue: h.Queue, Revoked: revoked}
		w := h.StartWorker()
		elapse(time.Second)
		close(revoked)
		w.Stop()
		wantDispositions(t, h.Events, "abandoned")
	})
}

// The queue would dead-letter the message instead of delivering it again, so the reason must allow a plain redrive.
func TestFunctionInterruptedOnLastDeliveryDoesNotMakeItsMessageInvalid(t *testing.T) {
	t.Parallel()
	forEachInterruptedFunction(t, func(_ *testing.T, h *harness) {
		h.Queue.Shared, h.Queue.MaxReceives = true, 1
		h.Config.Dedupe.MaxAttempts = 0
		h.RunWorkerFor(time.Second)
		h.WantDeadLetter("m-k", deadletter.Exhausted)
	})
}

// Without its key, an operator could not match the dead letter with its record.
func TestShutdownLetsLastDeliveryFinishReadingItsKey(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.Queue.Shared, h.Queue.MaxReceives = true, 1
		h.Config.Dedupe.MaxAttempts = 0
		h.callBeforeClaim("KeyFunc", func(ctx context.Context) error {
			return workertest.SleepContext(ctx, 2*time.Second)
		})
		h.Queue.Send(message("k", `{}`))
		h.RunWorkerFor(time.Second)
		h.WantDeadLetter("m-k", deadletter.Exhausted)
		if len(h.Events) != 1 || h.Events[0].Key.ID != "k" {
			t.Errorf("got the events %+v, want one with the key k", h.Events)
		}
	})
}
