package demo

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/ops/admin"
)

// closePayout waits long enough for any in-flight order to become visible at the bank, then closes the payout.
func (h harness) closePayout(try int) error {
	<-time.After(2 * maxLatency)
	return h.app.Close(h.t.Context(), payoutID, try, "olga")
}

func (h harness) terminate() error {
	return h.decide(h.t.Context(), h.firstRecord(), admin.Decision{Action: admin.ActionTerminate})
}

func (h harness) redriveAfterTheWindow() {
	h.t.Helper()
	<-time.After(31 * 24 * time.Hour)
	must(h.t, h.resend(h.t.Context(), firstOrder()))
	h.work()
}

func TestPayAgainIsRejectedAfterOperatorOverridesDecline(t *testing.T) {
	t.Parallel()
	for _, action := range []admin.Action{admin.ActionTerminate, admin.ActionResolve} {
		withHarness(t, scenario{outcome: declines}, func(t *testing.T, h harness) {
			h.requestAndWork()
			h.poll()
			must(t, h.decide(t.Context(), h.firstRecord(), admin.Decision{Action: action, SkipSteps: true}))
			wantError(t, h.payAgain(1), pay.ErrConflict)
			h.redriveAfterTheWindow() // This creates a new failed record with no trace of the operator's decision.
			wantError(t, h.payAgain(1), pay.ErrConflict)
			must(t, h.closePayout(1))
			h.want(state{status: pay.Closed, try: 1, transfers: 0})
		})
	}
}

func TestClosedPayoutStaysClosed(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: failsLater}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.poll()
		wantError(t, h.closePayout(1), pay.ErrConflict)
		h.finishLastTransfer()
		wantError(t, h.closePayout(2), pay.ErrConflict)
		must(t, h.closePayout(1))
		h.postWebhook(pay.Failed)
		wantError(t, h.payAgain(1), pay.ErrConflict)
		wantError(t, h.closePayout(1), pay.ErrConflict)
		wantError(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_1"), pay.ErrConflict)
		h.want(state{status: pay.Closed, try: 1, transfers: 1})
		must(t, h.compareStatement(t.Context()))
		h.bank.setStatus("tr_1", pay.Paid)
		wantErrorText(t, h.compareStatement(t.Context()), "paid at the bank")
	})
}

func TestCloseLosesToAConcurrentPayAgain(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: declines}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.poll()
		slow := h.racingApp(func() { must(t, h.payAgain(1)) })
		wantError(t, slow.Close(t.Context(), payoutID, 1, "olga"), pay.ErrConflict)
	})
}

func TestExhaustedPayoutClosesOnlyAfterItsOrderIsTerminated(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.requestAndExhaustAttempts()
		wantError(t, h.closePayout(1), pay.ErrConflict)
		must(t, h.terminate())
		must(t, h.closePayout(1))
		h.retryAsOperator()
		h.want(state{status: pay.Closed, try: 1, transfers: 0})
	})
}

func TestWronglyTerminatedOrderIsNeitherClosedNorPaidAgain(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostResponse, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		must(t, h.decide(t.Context(), h.firstRecord(), admin.Decision{Action: admin.ActionTerminate, Verified: true}))
		h.poll()
		wantError(t, h.closePayout(1), pay.ErrConflict)
		wantError(t, h.payAgain(1), pay.ErrConflict)
	})
}

func TestTransferBelongingToAnotherOrderIsRejected(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: failsLater}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.finishLastTransfer()
		h.bank.scenarios[payoutID] = scenario{id: payoutID, fault: lostResponse, search: searchIsDown}
		must(t, h.payAgain(1))
		h.work()
		rec, err := (&admin.Client{Dedupe: h.app.Dedupe}).Load(t.Context(), pay.Order{PayoutID: payoutID, Try: 2}.Key())
		must(t, err)
		must(t, h.decide(t.Context(), rec, admin.Decision{Action: admin.ActionResolve, ProviderID: "tr_1"}))
		wantErrorText(t, h.app.Poll(t.Context()), "belongs to another order")
		wantErrorText(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_1"), "belongs to another order")
		wantError(t, h.payAgain(2), pay.ErrConflict)
		must(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_2"))
		h.want(state{status: pay.Pending, try: 2, transfers: 2})
	})
}

func TestOrderThatOutlivesItsRecordDoesNotPayAgain(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.redriveAfterTheWindow()
		wantErrorText(t, h.app.Poll(t.Context()), "still requested")
		must(t, h.terminate())
		wantError(t, h.closePayout(1), pay.ErrConflict)
		must(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_1"))
		h.want(state{status: pay.Pending, try: 1, transfers: 1})
	})
}
