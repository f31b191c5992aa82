package main

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// The customer may have ordered again, so no redrive of all failed letters may pay this one too.
func TestGivenUpOperationRunsAgainOnlyByItsOwnDecision(t *testing.T) {
	onCall(t, func(_ *testing.T, r *rig) {
		const redrive = "redrive -o refund --queue refunds --failed --reason mended --yes"
		s := openShop(r)
		s.change = func(cfg *consumer.Config) {
			cfg.Handler = consumer.JSON(func(context.Context, *dedupe.Operation, any) (string, error) {
				return "", dedupe.GiveUp(dedupe.NotCommitted(errors.New("the account is locked")), nil)
			})
		}
		s.send("order-1")
		s.work(time.Minute)
		r.wantSays("inspect order-1 -o refund -t acme",
			"failed, given up", "it had no effect", "may have ordered again")
		wantTexts(r.t, r.does(redrive, exitRefused), "claimonce allow-retry")
		r.wantState(keyOf("order-1"), store.StateFailed)

		r.wantSays("allow-retry order-1 -o refund -t acme --reason asked --resend me --yes",
			"Both would then take effect")
		r.does(redrive, 0)
		s.change = nil
		s.work(time.Minute)
		r.wantState(keyOf("order-1"), store.StateCompleted)
	})
}
