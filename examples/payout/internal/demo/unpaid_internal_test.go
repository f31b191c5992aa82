package demo

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/ops/admin"
)

func (h harness) decideFirstTry(d admin.Decision) {
	h.t.Helper()
	must(h.t, h.decide(h.t.Context(), h.firstRecord(), d))
}

// deliverLateOrder simulates a seemingly lost request finally reaching the bank.
func (h harness) deliverLateOrder() {
	h.t.Helper()
	_, err := h.bank.Transfer(h.t.Context(), h.firstRecord().DownstreamKey(pay.Operation, 0), firstOrder())
	must(h.t, err)
}

// allowRetryOfFailedTransfer simulates an operator who sees a failed transfer, wrongly concludes that the order had no
// effect, and allows a retry. Fault f is injected into the retry.
func (h harness) allowRetryOfFailedTransfer(f fault, search searchMode) {
	h.t.Helper()
	h.bank.setStatus("tr_1", pay.Failed)
	h.bank.scenarios[payoutID] = scenario{id: payoutID, fault: f, search: search}
	clear(h.bank.faultUsed)
	h.decideFirstTry(admin.Decision{Action: admin.ActionAllowRetry})
	h.work()
}

func TestCloseWaitsForAnOrderInFlight(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostRequest, search: searchIsDown}, func(t *testing.T, h harness) {
		h.app.MaxLatency = time.Minute
		h.requestAndWork()
		h.decideFirstTry(admin.Decision{Action: admin.ActionTerminate, Verified: true})
		wantErrorText(t, h.app.Close(t.Context(), payoutID, 1, "olga"), "may not show the order yet")
		h.deliverLateOrder()
		<-time.After(2 * time.Minute)
		wantErrorText(t, h.closePayout(1), "transfer tr_1 is pending")
	})
}

// nightlyStatementBank has not yet added today's transfers to its statement.
type nightlyStatementBank struct{ *fakeBank }

func (nightlyStatementBank) Statement(context.Context, time.Time, time.Time) ([]pay.AcceptedTransfer, error) {
	return nil, nil
}

func TestCloseFindsTransferMissingFromStatement(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostResponse, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.app.Bank = nightlyStatementBank{h.bank}
		h.decideFirstTry(admin.Decision{Action: admin.ActionTerminate, Verified: true})
		wantErrorText(t, h.closePayout(1), "transfer tr_1 is pending")
	})
}

func TestFailedTransferCannotBeAttachedWhileARetryIsInFlight(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostResponse, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.allowRetryOfFailedTransfer(lostRequest, searchIsDown)
		wantErrorText(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_1"), "still unknown")
		h.deliverLateOrder()
		h.want(state{status: pay.Requested, try: 1, transfers: 2})
	})
}

func TestPayoutDoesNotFailWhileSecondTransferIsPending(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostResponse, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.allowRetryOfFailedTransfer(lostResponse, searchWorks) // The lookup finds the first transfer.
		h.poll()
		wantError(t, h.payAgain(1), pay.ErrConflict)
		wantErrorText(t, h.app.Refresh(t.Context(), payoutID), "transfer tr_2 is pending")
		wantErrorText(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_1"), "transfer tr_2 is pending")
		must(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_2"))
		h.want(state{status: pay.Pending, try: 1, transfers: 2})
	})
}

func TestSecondTransferCanBeAttachedToPendingPayout(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: failsLater}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.poll()
		h.deliverLateOrder()
		h.bank.setStatus("tr_1", pay.Failed)
		h.bank.setStatus("tr_2", pay.Paid)
		h.poll()
		must(t, h.app.AttachTransfer(t.Context(), payoutID, "tr_2"))
		h.want(state{status: pay.Paid, try: 1, transfers: 2})
	})
}

func TestPayAgainIsRejectedIfFailedTransferLaterSucceeds(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: failsLater}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.finishLastTransfer()
		h.bank.setStatus("tr_1", pay.Paid)
		wantErrorText(t, h.payAgain(1), "transfer tr_1 is paid")
		wantErrorText(t, h.closePayout(1), "transfer tr_1 is paid")
	})
}

func TestOrderResentWithNewKeyDoesNotPayAgain(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.requestAndWork()
		must(t, h.send(t.Context(), "p-17:1-again", firstOrder()))
		h.work()
		h.want(state{status: pay.Requested, try: 1, transfers: 1})
	})
}

// retryingTable repeats each write, as the AWS SDK does after a lost response.
type retryingTable struct{ pay.Table }

func (t retryingTable) Save(ctx context.Context, p pay.Payout) error {
	_ = t.Table.Save(ctx, p)
	return t.Table.Save(ctx, p)
}

func TestCloseReportsWhoClosedPayoutAfterLostResponse(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: declines}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.poll()
		h.app.Table = retryingTable{h.app.Table}
		wantError(t, h.closePayout(1), pay.ErrConflict)
		wantErrorText(t, h.app.Close(t.Context(), payoutID, 1, "omar"), "closed by olga")
		wantError(t, h.app.Close(t.Context(), payoutID, 1, ""), pay.ErrInvalid)
	})
}

func TestOrderThatWasResolvedByMistakeCanBeClosed(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostRequest, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.decideFirstTry(admin.Decision{Action: admin.ActionResolve, SkipSteps: true})
		must(t, h.closePayout(1))
	})
}

func TestQueuedPayoutIsEitherClosedOrSentToBank(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		must(t, h.app.Request(t.Context(), customer, payoutID, "ann", payoutCents))
		must(t, h.closePayout(1))
		h.work()
		h.want(state{status: pay.Closed, try: 1, transfers: 0})
	})
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		must(t, h.app.Request(t.Context(), customer, payoutID, "ann", payoutCents))
		wantError(t, h.racingApp(h.work).Close(t.Context(), payoutID, 1, "olga"), pay.ErrConflict)
		h.want(state{status: pay.Requested, try: 1, transfers: 1})
	})
}

// An admin tool does not run a worker, so Close itself must detect that MaxLatency is unset.
func TestCloseNeedsMaxLatency(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostRequest, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.decideFirstTry(admin.Decision{Action: admin.ActionTerminate, Verified: true})
		tool := pay.Service{Table: h.app.Table, Bank: h.app.Bank, Dedupe: h.app.Dedupe}
		err := tool.Close(t.Context(), payoutID, 1, "olga")
		h.deliverLateOrder()
		h.want(state{status: pay.Requested, try: 1, transfers: 1})
		wantErrorText(t, err, "MaxLatency")
	})
}

func TestReturnedTransferIsSavedOnlyAfterOrderIsFinal(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: lostResponse, search: searchIsDown}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.decideFirstTry(admin.Decision{Action: admin.ActionResolve, Step: pay.Operation, ProviderID: "tr_1"})
		h.finishLastTransfer()
		h.want(state{status: pay.Paid, try: 1, transfers: 1})
		h.bank.setStatus("tr_1", pay.Failed)
		wantErrorText(t, h.app.Refresh(t.Context(), payoutID), "still retryable")
		wantErrorText(t, h.compareStatement(t.Context()), "failed at the bank, but paid in the table")
		h.decideFirstTry(admin.Decision{Action: admin.ActionTerminate, Verified: true})
		<-time.After(2 * maxLatency)
		must(t, h.app.Refresh(t.Context(), payoutID))
		must(t, h.closePayout(1))
	})
}

// The table is restored from a backup that contains only the original request. After the backup was taken, the bank
// declined the first try and accepted the second.
func TestRestoredRowPaysAgainUnlessUpdatedToLatestTry(t *testing.T) {
	t.Parallel()
	for repair, want := range map[bool]state{
		true:  {status: pay.Pending, try: 2, transfers: 1},
		false: {status: pay.Pending, try: 1, transfers: 2},
	} {
		withHarness(t, scenario{}, func(t *testing.T, h harness) {
			must(t, h.app.Request(t.Context(), customer, payoutID, "ann", payoutCents))
			p, err := h.app.Table.Get(t.Context(), payoutID)
			must(t, err)
			p.Try, p.Status = 2, pay.Pending
			p.TransferID, err = h.bank.Transfer(t.Context(), "second-try", p.Order)
			must(t, err)
			if repair {
				must(t, h.app.Table.Save(t.Context(), p))
			}
			h.work()
			h.poll()
			h.want(want)
		})
	}
}
