package root_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// These tests check that terminal states are final. Each uses a real consumer and assumes that the operator gives
// truthful answers.

func TestRedriveDoesNotPayFailedRefundThatWasRequestedAgain(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("o1", 1200, errDeclined)
		b.wantStatus("o1", dedupe.StateFailed)
		b.order("o1-again", 1200)
		out := b.redriveAll(exitRejected)
		wantTexts(t, out, "requested it again", "your own database", "allow-retry --help")
		if strings.Contains(out, "\n  claimonce ") {
			t.Errorf("got %s, want no suggested command", out)
		}
		b.wantPaid(1200)
	})
}

func TestManuallyPaidRefundStaysTerminatedAndIsNotRedriven(t *testing.T) {
	for name, response := range map[string]error{"unavailable": errForbidden, "failed": errDeclined} {
		t.Run(name, func(t *testing.T) {
			withBank(t, func(t *testing.T, b *bank) {
				b.responses = []error{response}
				b.enqueue("o1", 1200)
				b.work(briefRun)
				b.exec("terminate o1 --reason paid~by~cheque --yes", 0)
				b.drain()
				wantTexts(t, b.redriveAll(exitRejected), "paid by cheque")
				b.wantPaid()
				b.wantStatus("o1", dedupe.StateTerminated)
				b.wantText("list --state terminated --json", `"state":"terminated"`, `"ended_by":"ann"`)
				rows, _ := b.export("", "day.csv")
				wantTexts(t, rows, "key,state,", "o1,terminated,", "paid by cheque,ann,false,")
			})
		})
	}
}

func TestACorrectionStopsARequestThatIsStillQueued(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.enqueue("o1", 120000)
		b.exec("terminate o1 --reason wrong~amount --yes", exitNotFound)
		preview := b.exec("terminate o1 --queued --reason wrong~amount", 0)
		wantTexts(t, preview, `tenant "acme")`, "misspelled", "in 29d")
		b.exec(nextCommand(t, preview), 0)
		b.order("o1-v2", 1200)
		b.redriveAll(exitRejected)
		b.wantPaid(1200)
	})
}

func TestCorrectionIsRejectedIfQueuedRequestMayHaveBeenPaid(t *testing.T) {
	for says, response := range map[string]error{"a second effect": nil, "not send a correction": errResponseLost} {
		withBank(t, func(t *testing.T, b *bank) {
			const terminate = "terminate o1 --queued --reason wrong~amount"
			b.enqueue("o1", 120000)
			preview := b.exec(terminate, 0)
			b.drain(response)
			wantTexts(t, b.exec(nextCommand(t, preview), exitRejected), "has changed")
			wantTexts(t, b.exec(terminate+" --yes", exitRejected), says)
		})
	}
}

// The first attempt was paid but the retry was declined, so someone restoring the store could mistake the refund for a
// failure.
func TestImportCannotTerminateRefundWithUnknownOutcome(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.recovery = dedupe.SameKey(day)
		b.order("o1", 1200, errResponseLost, errDeclined)
		b.wantText("redrive --queue refunds", "permanent")
		_, script, _ := b.run("import --terminated --reason restore --yes " + b.linesFile("failed.txt", "o1"))
		wantTexts(t, b.exec(nextCommand(t, "\n  "+script), exitRejected), "Ask the provider")
		b.wantStatus("o1", dedupe.StateUnknown)
		b.wantPaid(1200)
	})
}

func TestRetryAfterMistakenImportDoesNotReuseDownstreamKeys(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		const retry = "allow-retry o1 --reason owed --yes"
		b.order("o1", 1200, errDeclined)
		b.exec(retry+b.revFlag("o1"), 0)
		b.order("o1", 1200) // This payment is pending, and the bank declines it after the restore.
		b.loseRecord("o1")
		b.exec("import --reason lost --yes "+b.linesFile("paid.txt", "o1"), 0)

		wantTexts(t, b.exec(retry+b.revFlag("o1"), exitRejected), "terminate it first")
		b.exec("terminate o1 --reason declined --yes", exitRejected)
		b.wantText("terminate o1 --verified --reason declined --yes", "If that import was right")
		b.exec(retry+b.revFlag("o1"), 0)
		b.order("o1", 1200)
		if len(b.keys) != 2 || b.keys[0] == b.keys[1] {
			t.Fatalf("got the downstream keys %v, want two that differ", b.keys)
		}
		time.Sleep(48 * time.Hour)
		statement := b.linesFile("bank.csv", "id,reference", "re_2,"+b.keys[1])
		b.exec("compare"+twoDays+" "+statement, 0)
	})
}

func TestMistakenlyResolvedRefundCanBePaidOnlyUnderANewKey(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("o1", 1200, errRequestLost)
		b.wantText("resolve o1 --skip-steps --reason misread --yes", "never runs again")
		b.exec("allow-retry o1 --reason unpaid --yes"+b.revFlag("o1"), exitRejected)
		b.exec("terminate o1 --verified --reason unpaid --yes", exitRejected)
		b.order("o1-v2", 1200)
		b.redriveAll(0)
		b.wantState(keyOf("o1-v2"), store.StateCompleted)
		b.wantPaid(1200)
		basetest.WantEqual(t, "dead letters", b.dlqDepth(), 0)
	})
}
