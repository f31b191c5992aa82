package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

// The story of a payout: its hold has finished, its transfer is in doubt, and a person finds that transfer.
func TestAPersonAnswersForTheInterruptedStep(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.does("table create --audit-table trail", 0)
		r.log.Reset()
		const id = " 4:acme6:refundp-1 "
		const finish = "finish-step" + id + "--reason listed --yes --audit-table trail"
		payout := consoletest.Payout{
			Ledger: r.ledger(dedupe.Config{}), Key: keyOf("p-1"), Recovery: dedupe.AtMostOnce(),
		}
		payout.Deliver(t.Context(), errReset)
		time.Sleep(10 * time.Minute)
		r.does("list --attention", 0)
		r.does("inspect"+id, 0)
		r.does("resolve"+id+"--reason listed --yes", exitRefused)
		r.does("fail"+id+"--reason closed", 0)
		r.does(finish+" --provider-id tr_9", exitUsage)
		r.does(finish+" --step transfer", exitUsage)
		r.does(finish+" --step transfer --provider-id …", exitUsage)
		r.does(finish+" --step reserve --provider-id tr_9", exitRefused)
		r.does(finish+" --step transfer --provider-id tr_9", 0)
		r.does(finish+" --step transfer --provider-id tr_9", exitRefused)
		r.does("list --attention", 0)
		r.does("inspect"+id+"--audit-table trail", 0)
		r.does("dismiss"+id+"--reason old", 0)
		r.does("forget"+id+"--reason wrong --resend me", exitRefused)
		r.golden("payout")

		r.wantSays("inspect --json"+id, `"labels":{"amount":"12.50`, `"half_done":true`, `"provider_id":"tr_9"`)
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		_, tail, _ := r.runIn(ctx, "tail --json")
		logs := tail + r.does("decisions --json --audit-table trail", 0)
		if tail == "" || strings.Contains(logs, "EUR") {
			t.Errorf("got %s, want the operation without its labels", logs)
		}
		consoletest.Equal(t, "calls", payout.Deliver(t.Context(), nil), "notify(tr_9)")
		r.wantState(payout.Key, store.StateCompleted)
	})
}
