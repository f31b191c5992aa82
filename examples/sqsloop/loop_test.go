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
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
)

const (
	body = `{"charge":"ch_1","cents":100}`
	day  = 24 * time.Hour
)

// elapse lets the fake time of the synctest bubble pass while the loop stands still.
func elapse(d time.Duration) { <-time.After(d) }

func TestUSR24_LoopPaysOnce(t *testing.T) {
	onBothQueues(t, func(t *testing.T, r *rig) {
		r.server.Inject(awstest.DropRequest("ReceiveMessage").Once())
		r.server.Inject(awstest.DropRequest("DeleteMessage").Once())
		for range 2 {
			r.send("k", body)
			r.work(3 * time.Minute)
			r.want(1, 0, 0)
			elapse(8 * day)
		}
	})
}

func TestUSR24_LoopDeadLettersWhatCannotRun(t *testing.T) {
	onBothQueues(t, func(t *testing.T, r *rig) {
		r.failure = dedupe.Permanent(errors.New("declined"))
		r.send("k", body)
		r.send("k", `{"cents":900}`)
		r.send("bad key", body)
		r.send("text", "no JSON")
		r.sendWith(nil, body)
		r.sendWith(map[string]string{keyAttribute: "undated", createdAttribute: "yesterday"}, body)
		r.server.Inject(awstest.DropRequest("SendMessage").Once())
		r.work(3 * time.Minute)
		r.want(1, 0, 6)

		letter := r.server.Messages("dead" + r.suffix)[0]
		elapse(30 * day) // The record and the dead letters expire.
		r.sendWith(letter.Attributes, letter.Body)
		r.work(time.Minute)
		r.want(1, 0, 1)
	})
}

func TestUSR24_LoopWaitsForTheProvider(t *testing.T) {
	onBothQueues(t, func(t *testing.T, r *rig) {
		r.failure = dedupe.RetryAfter(dedupe.NotCommitted(errors.New("busy")), day)
		r.send("k", body)
		r.work(5 * time.Minute)
		r.want(1, 1, 0)
		r.failure = nil
		elapse(longestDelay)
		r.work(time.Minute)
		r.want(2, 0, 0)
	})
}

func TestUSR24_LoopNeverRepeatsAnUnknownRefund(t *testing.T) {
	onBothQueues(t, func(t *testing.T, r *rig) {
		r.failure = errors.New("timeout")
		r.send("k", body)
		r.work(time.Minute)
		r.want(1, 1, 0)
		elapse(giveUpAfter)
		r.work(time.Minute)
		r.want(1, 0, 1)

		rec, err := r.ledger.Load(t.Context(), dedupe.Key{Operation: "refund", ID: "k"})
		r.must(err)
		operators := operator.Client{Ledger: r.ledger, AuditSink: &audit.Memory{}}
		_, err = operators.Decide(t.Context(), rec, operator.Decision{
			Verb: operator.VerbCompleteStep, By: operator.Actor{Name: "ann", Reason: "paid"}, Revision: rec.Revision,
			ProviderID: "re_1",
		})
		r.must(err)
		r.send("k", body)
		r.work(time.Minute)
		r.want(1, 0, 1)
	})
}

func TestUSR24_LoopFinishesItsRefundAtShutdown(t *testing.T) {
	onBothQueues(t, func(t *testing.T, r *rig) {
		r.send("k", body)
		r.work(time.Second)
		r.want(1, 0, 0)
	})
}

func TestUSR24_ConsumerWithANewFieldTakesOverFromTheLoop(t *testing.T) {
	type wider struct{ Charge, Reason string }
	onBothQueues(t, func(t *testing.T, r *rig) {
		r.send("paid", body)
		r.work(time.Second)
		r.failure = dedupe.NotCommitted(errors.New("busy"))
		r.send("retried", body)
		r.work(time.Second)
		r.send("paid", body)

		source, err := sqs.New(r.sqs, r.queue, sqs.Config{DeadLetterURL: r.deadLetters})
		r.must(err)
		pay := consumer.JSON(func(context.Context, *dedupe.Operation, wider) (string, error) {
			r.calls++
			return "re_2", nil
		})
		w, err := consumer.New(consumer.Config{
			Operation: "refund", Source: source, Store: r.store, Handler: pay, Recovery: dedupe.AtMostOnce(),
		})
		r.must(err)
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		r.must(w.Run(ctx))
		r.want(3, 0, 0)
	})
}
