package demo

import (
	"net/http"
	"testing"
	"time"

	"github.com/claimonce/claimonce/examples/payout/pay"
)

func TestWebhookCompletesPayoutWithoutPolling(t *testing.T) {
	t.Parallel()
	for _, timing := range []webhookTiming{once, twice} {
		withHarness(t, scenario{webhook: timing}, func(_ *testing.T, h harness) {
			h.requestAndWork()
			h.finishLastTransfer()
			h.want(state{status: pay.Paid, try: 1, transfers: 1})
		})
	}
}

func TestPollCompletesPayoutAfterEarlyWebhook(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{webhook: early}, func(_ *testing.T, h harness) {
		h.requestAndWork()
		h.want(state{status: pay.Requested, try: 1, transfers: 1})
		h.poll()
		h.want(state{status: pay.Paid, try: 1, transfers: 1})
	})
}

func TestPollCompletesPayoutWithoutWebhookAfterRecordExpires(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{webhook: never}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.poll()
		<-time.After(40 * 24 * time.Hour)
		wantErrorText(t, h.app.Poll(t.Context()), "payout p-17: overdue: try 1 is still pending")
		h.finishLastTransfer()
		h.poll()
		h.want(state{status: pay.Paid, try: 1, transfers: 1})
		if open, err := h.app.Table.ListOpen(t.Context()); len(open) != 0 || err != nil {
			t.Errorf("got open payouts %v and error %v, want none", open, err)
		}
	})
}

func TestDuplicatesDoNotPayAgainAfterRecordExpires(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.finishLastTransfer()
		<-time.After(40 * 24 * time.Hour)
		must(t, h.resend(t.Context(), firstOrder()))
		h.requestAndWork()
		h.poll()
		h.postWebhook(pay.Paid)
		h.want(state{status: pay.Paid, try: 1, transfers: 1})
	})
}

func TestStaleWebhookDoesNotFailTheNextTry(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: failsLater}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.finishLastTransfer()
		must(t, h.payAgain(1))
		h.postWebhook(pay.Failed)
		h.want(state{status: pay.Requested, try: 2, transfers: 1})
		h.work()
		h.postWebhook(pay.Failed)
		h.want(state{status: pay.Pending, try: 2, transfers: 2})
	})
}

func TestSlowRefreshDoesNotOverwriteTheNextTry(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: declines}, func(t *testing.T, h harness) {
		h.requestAndWork()
		slow := h.racingApp(func() {
			h.postWebhook(pay.Failed)
			must(t, h.payAgain(1))
		})
		wantError(t, slow.Refresh(t.Context(), payoutID), pay.ErrConflict)
		h.want(state{status: pay.Requested, try: 2})
	})
}

func TestWebhookResponses(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{fault: crashInRefresh}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.bank.setStatus("tr_1", pay.Paid)
		paid := webhookBody(firstOrder(), pay.Paid)
		for name, c := range map[string]struct {
			configured, signedWith, body string
			want                         int
		}{
			"wrong signature": {signingKey, "guess", paid, http.StatusUnauthorized},
			"secret not set":  {"", "", paid, http.StatusUnauthorized},
			"not JSON":        {signingKey, signingKey, "paid", http.StatusBadRequest},
			"not a payout":    {signingKey, signingKey, `{}`, http.StatusNoContent},
			"unknown payout":  {signingKey, signingKey, `{"payout_id":"other"}`, http.StatusNoContent},
			"failed write":    {signingKey, signingKey, paid, http.StatusServiceUnavailable},
		} {
			h.app.WebhookSecret = []byte(c.configured)
			if got := h.bank.postWebhook(t.Context(), c.signedWith, c.body); got != c.want {
				t.Errorf("%s: got %d, want %d", name, got, c.want)
			}
		}
		h.want(state{status: pay.Requested, try: 1, transfers: 1})
	})
}

func TestStatementRevealsStatusMismatchesAndMissingTransfers(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.finishLastTransfer()
		h.bank.setStatus("tr_1", pay.Failed)
		wantErrorText(t, h.compareStatement(t.Context()), "failed at the bank, but paid in the table")

		h.postWebhook(pay.Failed)
		must(t, h.payAgain(1))
		h.work()
		must(t, h.compareStatement(t.Context()))

		h.bank.setStatus("tr_1", pay.Paid)
		wantErrorText(t, h.compareStatement(t.Context()), "paid at the bank, but failed in the table")
		h.bank.transfers = h.bank.transfers[:1]
		wantErrorText(t, h.compareStatement(t.Context()), `missing: order "p-17:2"`)
	})
}

func TestReturnWebhookIsRejectedUntilBankAPIConfirmsIt(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.app.Logger = nil // The rejection is logged, which must work without a Logger.
		h.requestAndWork()
		h.finishLastTransfer()
		before := h.postWebhook(pay.Failed)
		h.bank.setStatus("tr_1", pay.Failed)
		after := h.postWebhook(pay.Failed)
		if before != http.StatusServiceUnavailable || after != http.StatusNoContent {
			t.Errorf("got %d and then %d, want 503 and then 204", before, after)
		}
		h.want(state{status: pay.Failed, try: 1, transfers: 1})
	})
}

func TestStatementFindsATransferThatDiffersFromItsPaidRow(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*pay.AcceptedTransfer){
		"amount":  func(t *pay.AcceptedTransfer) { t.Cents *= 100 },
		"account": func(t *pay.AcceptedTransfer) { t.Account = "eve" },
		"pending": func(t *pay.AcceptedTransfer) { t.Status = pay.Pending },
	} {
		withHarness(t, scenario{}, func(t *testing.T, h harness) {
			h.requestAndWork()
			h.finishLastTransfer()
			change(&h.bank.transfers[0])
			wantErrorText(t, h.compareStatement(t.Context()), want)
		})
	}
}
