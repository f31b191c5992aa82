package onlambda_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
)

func TestAnImportedKeyIsNotPaid(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, r *rig) {
		ledger := must(dedupe.NewLedger(r.config().Store, dedupe.Config{}))
		desk := &operator.Desk{Ledger: ledger, Trail: &audit.Memory{}}
		plan := operator.Import{New: []dedupe.Key{{Operation: "refund", ID: "old/1"}}}
		must(desk.Import(t.Context(), plan, operator.Actor{Name: "ann", Reason: "restored"}, operator.Pace{}))
		r.send("old/1", "new")
		r.poll(mapping{size: 10})
		r.wantPaid(0, "new")
	})
}
