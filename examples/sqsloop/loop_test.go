package main

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
)

const (
	body = `{"charge":"ch_1","cents":100}`
	day  = 24 * time.Hour
)

// elapse advances the synctest clock by d without running the loop.
func elapse(d time.Duration) { <-time.After(d) }

func TestLoopPaysOnce(t *testing.T) {
	onBothQueues(t, func(t *testing.T, h *harness) {
		h.server.Inject(awstest.DropRequest("ReceiveMessage").Once())
		h.server.Inject(awstest.DropRequest("DeleteMessage").Once())
		for range 2 {
			h.send("k", body)
			h.work(3 * time.Minute)
			h.want(1, 0, 0)
			elapse(8 * day)
		}
	})
}

func TestLoopDeadLettersUnprocessableMessages(t *testing.T) {
	onBothQueues(t, func(t *testing.T, h *harness) {
		h.failure = dedupe.Permanent(errors.New("declined"))
		h.send("k", body)
		h.send("k", `{"cents":900}`)
		h.send("bad\tkey", body)
		h.send("text", "no JSON")
		h.sendWith(nil, body)
		h.sendWith(map[string]string{keyAttribute: "undated", createdAttribute: "yesterday"}, body)
		h.server.Inject(awstest.DropRequest("SendMessage").Once())
		h.work(3 * time.Minute)
		h.want(1, 0, 6)

		deadLetter := h.server.Messages("dead" + h.suffix)[0]
		elapse(30 * day) // The record and the dead letters expire.
		h.sendWith(deadLetter.Attributes, deadLetter.Body)
		h.work(time.Minute)
		h.want(1, 0, 1)
	})
}

func TestLoopDelaysRedeliveryOnRetryAfter(t *testing.T) {
	onBothQueues(t, func(t *testing.T, h *harness) {
		h.failure = dedupe.RetryAfter(dedupe.NotCommitted(errors.New("busy")), day)
		h.send("k", body)
		h.work(5 * time.Minute)
		h.want(1, 1, 0)
		h.failure = nil
		elapse(maxDelay)
		h.work(time.Minute)
		h.want(2, 0, 0)
	})
}

// A naive loop does not back off after a failure, so with a maxReceiveCount of 5, the last delivery comes after only
// four visibility timeouts. This loop must survive longer outages.
func TestLoopSurvivesLongOutageWithinFiveReceives(t *testing.T) {
	const plainLoop = 4 * visibilityTimeout
	for _, outage := range []time.Duration{40 * time.Second, plainLoop + time.Minute, 100 * time.Minute} {
		t.Run(outage.String(), func(t *testing.T) {
			onBothQueues(t, func(t *testing.T, h *harness) {
				h.limitReceives(5)
				back, paid := time.Now().Add(outage), 0
				h.pay = func(context.Context, string, refund) (string, error) {
					if time.Now().Before(back) {
						return "", dedupe.NotCommitted(errors.New("down"))
					}
					paid++
					return "re_1", nil
				}
				h.send("k", body)
				h.work(2 * time.Hour)
				if dead := len(h.server.Messages("dead" + h.suffix)); paid != 1 || dead != 0 {
					t.Errorf("got %d refunds and %d dead letters, want 1 and 0", paid, dead)
				}
			})
		})
	}
}

func TestLoopNeverRepeatsRefundWithUnknownOutcome(t *testing.T) {
	onBothQueues(t, func(t *testing.T, h *harness) {
		h.failure = errors.New("timeout")
		h.send("k", body)
		h.work(time.Minute)
		h.want(1, 1, 0)
		elapse(giveUpAfter)
		h.work(time.Minute)
		h.want(1, 0, 1)

		rec, err := (&admin.Client{Dedupe: h.dedupe}).Load(t.Context(), dedupe.Key{Operation: "refund", ID: "k"})
		h.must(err)
		operators := admin.Client{Dedupe: h.dedupe, AuditSink: &audit.Memory{}}
		_, err = operators.Decide(t.Context(), rec, admin.Decision{
			Action: admin.ActionResolve, By: admin.Actor{Name: "ann", Reason: "paid"}, Revision: rec.Revision,
			Step: "refund", ProviderID: "re_1",
		})
		h.must(err)
		h.send("k", body)
		h.work(time.Minute)
		h.want(1, 0, 1)
	})
}

func TestLoopFinishesItsRefundAtShutdown(t *testing.T) {
	onBothQueues(t, func(t *testing.T, h *harness) {
		h.send("k", body)
		h.work(time.Second)
		h.want(1, 0, 0)
	})
}

func TestConsumerWithANewFieldTakesOverFromTheLoop(t *testing.T) {
	type wider struct{ Charge, Reason string }
	onBothQueues(t, func(t *testing.T, h *harness) {
		h.send("paid", body)
		h.work(time.Second)
		h.failure = dedupe.NotCommitted(errors.New("busy"))
		h.send("retried", body)
		h.work(time.Second)
		h.send("paid", body)

		source, err := sqs.New(h.sqs, h.queue, sqs.Config{DeadLetterURL: h.deadLetters})
		h.must(err)
		pay := consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ wider) (string, error) {
			return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
				h.calls++
				return "re_2", nil
			})
		})
		w, err := consumer.New(consumer.Config{
			Operation: "refund", Source: source, Store: h.store, Handler: pay, Recovery: dedupe.AtMostOnce(),
		})
		h.must(err)
		ctx, stop := context.WithTimeout(t.Context(), visibilityTimeout+time.Minute)
		defer stop()
		h.must(w.Run(ctx))
		h.want(3, 0, 0)
	})
}

func TestRefundThatIsDatedInTheFutureIsRememberedForLonger(t *testing.T) {
	onBothQueues(t, func(t *testing.T, h *harness) {
		due := time.Now().Add(20 * day).Format(time.RFC3339)
		for range 2 {
			h.refunds = &memoryRefundTable{} // The table would hide a second run of the handler.
			h.sendWith(map[string]string{keyAttribute: "order-1", createdAttribute: due}, body)
			h.work(time.Minute)
			elapse(35 * day)
		}
		h.want(1, 0, 0)
	})
}
