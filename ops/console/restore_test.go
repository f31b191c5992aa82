package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

func TestProposalStillBlocksARetryAfterARestart(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposePaid(w)
		w.Restart()
		proposeRetry(w).WantHTML("Proposed, in conflict", "ann proposes", paidReason)
		w.Restart()
		openAs(w, "cy").WantHTML("proposals conflict", paidReason, "has restarted", unpaidReason).
			WantAbsent(">Approve<")

		openAs(w, "bob").Submit("Withdraw")
		openAs(w, "cy").WantHTML("ann proposes").WantAbsent(">Approve<")
		proposePaid(w)
		openAs(w, "cy").WantAbsent("has restarted").Submit("Approve").WantHTML("Done")
		w.WantState(store.StateCompleted, "order-17")
	}, requireApproval)
}

func TestRedriveStillNeedsApprovalAfterARestart(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		disputeRedrive(w)
		w.Queue.AddDeadLetters("order-17")
		w.Restart()
		receiveDeadLetters(w).AsUser("bob").Submit("Preview the redrive").WantHTML("ann proposes", "cached").
			Submit("Propose", "reason=fixed").WantHTML("in conflict")
		wantSent(t, w, "[]")
	}, requireApproval)
}

func TestRestoredProposalCannotBeApproved(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		w.Restart()
		page := openAs(w, "cy")
		form := hiddenFields(page)
		form.Set("newest", form.Get("proposal"))
		page.SendRequest(http.MethodPost, "approve", form).WantHTML("propose it again")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}

func TestClosedProposalOnlyWarnsAfterARestart(t *testing.T) {
	t.Parallel()
	for fate, end := range map[string]func(*testEnv){
		"withdrawn":       func(w *testEnv) { openAs(w, "ann").Submit("Withdraw") },
		"rejected by bob": func(w *testEnv) { openAs(w, "bob").Submit("Reject", "reason=wrong") },
		"expired":         func(*testEnv) { advanceTime(61 * time.Minute) },
	} {
		t.Run(fate, func(t *testing.T) {
			withConsole(t, func(_ *testing.T, w *testEnv) {
				proposePaid(w)
				end(w)
				w.Restart()
				proposeRetry(w).WantAbsent("conflict")
				openAs(w, "cy").WantHTML("ann proposed", paidReason, fate).Submit("Approve").WantHTML("Done")
			}, requireApproval)
		})
	}
}

func TestLateReviewAfterARestartShowsTheDecision(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		form := hiddenFields(openAs(w, "bob"))
		openAs(w, "cy").Submit("Approve")
		w.Restart()
		w.OpenPage("").AsUser("bob").SendRequest(http.MethodPost, "withdraw", form).
			WantHTML("changed nothing", "Current state: retryable", "cy decided", unpaidReason).
			Click("Open the operation").WantAbsent("proposes")
	}, requireApproval)
}

func TestNothingIsDecidedWhileProposalsCannotBeRead(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		disputeRedrive(w)
		w.Queue.AddDeadLetters("order-17")
		w.Restart()
		w.Trail.Down = true
		const cause = "earlier proposals cannot be read"
		receiveDeadLetters(w).Submit("Preview the redrive").WantHTML(cause).WantAbsent(">Redrive<")
		openAs(w, "bob").Click("The operation is no longer needed").WantHTML(cause).WantAbsent(">Terminate<")
		wantSent(t, w, "[]")
	}, requireApproval)
}

func TestDecisionLinksToACompletedOperationAfterARestart(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		openAs(w, "ann").Click(allDone).Submit("Resolve", "reason="+paidReason)
		w.Restart()
		w.OpenPage("decisions").Click("hash:"+consoletest.RefundKey("order-17").Hash()).
			WantHTML(">Completed<", paidReason)
	})
}

// hiddenFields returns the hidden fields of all the forms on a page.
func hiddenFields(p consoletest.BrowserPage) url.Values {
	form := url.Values{}
	field := regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`)
	for _, m := range field.FindAllStringSubmatch(p.Body, -1) {
		form.Add(m[1], m[2])
	}
	return form
}
