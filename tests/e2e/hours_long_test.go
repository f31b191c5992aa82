//go:build long

package e2e_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// SQS hides a message for at most twelve hours. A handler that runs longer is still protected by its record's lease, no
// matter which worker receives the message in the meantime.
func TestHandlerExceedingVisibilityLimitRunsOnce(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		var log logBuffer
		h.aws.access.Logger = slog.New(slog.NewTextHandler(&log, nil))
		h.aws.access.VisibilityTimeout = 10 * time.Minute // reduces the number of extension calls
		h.Config.Dedupe.Lease = 10 * time.Minute
		h.Config.Timeout = consumer.NoTimeout
		h.Handle = workertest.SlowHandler(13 * time.Hour)
		id := h.aws.sendKeyed("k", `{"amount":1}`)
		one, two := h.StartWorker(), h.StartWorker()
		elapse(16 * time.Hour)
		one.Stop()
		two.Stop()
		h.WantRuns("k", 1)
		h.aws.wantState(keyOf("k"), store.StateCompleted)
		h.aws.wantEmpty()
		var inProgress, replayed int
		for _, e := range h.EventsFor(id) {
			switch {
			case e.Outcome == outcome.InProgress:
				inProgress++
			case e.Skipped:
				replayed++
			case e.Disposition == queue.DeadLettered || e.Disposition == queue.Abandoned:
				t.Errorf("got %+v, want the message neither dead-lettered nor abandoned", e)
			}
		}
		if inProgress == 0 || inProgress > 20 {
			t.Errorf("got %d deliveries while the handler ran past the visibility limit, want 1 to 20", inProgress)
		}
		if n := strings.Count(log.String(), "reached the visibility limit"); n != 1 {
			t.Errorf("got %d warnings in %s, want one", n, log.String())
		}
	})
}

// On a standard queue, a message waits for its retry in the queue, leaving the worker free to process other messages.
// SQS caps the delay at twelve hours, so a retry that requests a longer delay runs early.
// Reported elsewhere: a retry waited in memory past the visibility timeout.
// https://github.com/celery/celery/issues/4766
func TestDelayedRetryWaitsInQueueForAtMostTwelveHours(t *testing.T) {
	for asked, want := range map[time.Duration]time.Duration{
		5 * time.Minute: 5 * time.Minute, 24 * time.Hour: 12 * time.Hour,
	} {
		t.Run(asked.String(), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.Config.Workers = 1
				var began, second time.Time
				h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
					switch {
					case op.Key().ID == "other":
					case h.RunCount("k") == 1:
						began = time.Now()
						return "", dedupe.RetryAfter(errPlain, asked)
					default:
						second = time.Now()
					}
					return "done", nil
				}
				h.aws.sendKeyed("k", `{"amount":1}`)
				one, two := h.StartWorker(), h.StartWorker()
				elapse(2 * time.Minute)
				h.aws.sendKeyed("other", `{"amount":1}`)
				elapse(time.Second)
				h.WantRuns("other", 1)
				elapse(time.Second) // Wait for the batched ack to be sent.
				if held := one.Health().InFlight + two.Health().InFlight; held != 0 {
					t.Errorf("the workers hold %d messages during the retry delay, want none", held)
				}
				elapse(want + time.Minute)
				one.Stop()
				two.Stop()
				h.WantRuns("k", 2)
				if d := second.Sub(began); d < want-time.Minute || d > want+time.Minute {
					t.Errorf("the second attempt came after %v, want %v", d, want)
				}
				h.aws.wantEmpty()
			})
		})
	}
}

// A message waiting behind a thirteen-hour handler is redelivered after twelve hours, possibly to another worker. The
// first worker must not run its expired delivery.
func TestExpiredDeliveryBehindLongHandlerDoesNotRun(t *testing.T) {
	withFIFO(t, func(t *testing.T, h *harness) {
		h.aws.access.VisibilityTimeout = 10 * time.Minute // reduces the number of extension calls
		h.Config.Dedupe.Lease = 10 * time.Minute
		h.Config.Timeout = consumer.NoTimeout
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" && h.RunCount("a") == 1 {
				return "done", wait(ctx, 13*time.Hour)
			}
			return "done", nil
		}
		ids := h.aws.sendToGroup("g", "a", "b", "c")
		one := h.StartWorker()
		elapse(11*time.Hour + 30*time.Minute)
		two := h.StartWorker()
		elapse(3 * time.Hour)
		one.Stop()
		two.Stop()
		h.aws.wantEmpty()
		for _, id := range []string{"b", "c"} {
			h.WantRuns(id, 1)
		}
		for _, e := range h.EventsFor(ids[1]) {
			if e.Ran && e.Duration > time.Hour {
				t.Errorf("got %+v, want the handler to run on an unexpired delivery", e)
			}
		}
	})
}
