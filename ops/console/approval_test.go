package console_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func TestProposalToRedriveWithoutARecordCanBeReadAndClosed(t *testing.T) {
	t.Parallel()
	for row, add := range map[string]func(*testEnv){
		"Dead letter without a key": func(w *testEnv) { w.Queue.AddMessage(memqueue.Message{Body: []byte("{}")}) },
		"Dead letter for order-18":  func(w *testEnv) { w.Queue.AddDeadLetters("order-18") },
	} {
		t.Run(row, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				const reason = "the worker is fixed"
				add(w)
				ann, bob := w.NewTab("ann", console.View|console.Redrive), w.NewTab("bob", consoletest.AllPermissions)
				for button, user := range map[string]consoletest.BrowserPage{"Withdraw": ann, "Reject": bob} {
					ann.Get("deadletters").Submit("Poll for messages").Submit("Preview the redrive").
						Submit("Propose", "reason="+reason)
					bob.Get("deadletters").Submit("Preview the redrive").WantHTML(reason, "Approve and redrive")
					bob.Get("deadletters").Submit("Release messages")
					user.Get("./").WantHTML(row, reason).Click(row).WantHTML(reason).Submit(button, "reason=wrong").
						WantText("The proposal is closed")
					w.OpenPage("").WantAbsent("Waiting for approval")
				}
				wantSent(t, w, "[]")
			}, requireApproval)
		})
	}
}

func TestOnlyItsAuthorCanWithdrawAProposal(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposePaid(w)
		basetest.WantEqual(t, "status", openAs(w, "ann").AsUser("bob").Submit("Withdraw").Status, http.StatusForbidden)
		openAs(w, "bob").WantHTML("ann proposes", ">Approve<")
	}, requireApproval)
}

func TestWithdrawalAndRejectionAreAuditedWithTheirOwnReasons(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposePaid(w)
		openAs(w, "ann").Submit("Withdraw").Click("Decisions").WantHTML("Withdrew a proposal").WantAbsent("Rejected")
		advanceTime(time.Second)
		proposePaid(w)
		openAs(w, "bob").PressEnter("reason", "reason=re_91 is another order's").Click("Decisions").
			WantHTML("Rejected a proposal", "bob", "re_91 is another order's", "Proposed", "ann", paidReason)
		w.WantState(store.StateUnknown, "order-17")
		openAs(w, "cy").Click(runAgain).WantHTML(paidReason, "rejected by bob", "re_91 is another order's")
	}, requireApproval)
}

func TestProposalIsDroppedOnceAWorkerCompletesTheOperation(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"./", operation("order-17"), "deadletters"} {
		t.Run(page, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("order-17")
				receiveDeadLetters(w)
				proposeRetry(w)
				w.OpenPage(page).WantHTML(unpaidReason)
				approver := openAs(w, "cy")
				w.EditRecord("order-17", endedAs(store.StateCompleted))
				advanceTime(time.Minute)
				w.OpenPage(page).WantAbsent("Waiting for approval").WantAbsent("bob proposes")
				basetest.WantEqual(t, "status", approver.Submit("Approve").Status, http.StatusConflict)
			}, requireApproval)
		})
	}
}

// Its author may have seen the payment, so the proposal must keep blocking a retry until somebody closes it.
func TestProposalForAChangedOperationStaysButOffersNoApproval(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposePaid(w)
		w.EditRecord("order-17", inDoubt)
		openAs(w, "bob").WantHTML("ann proposes", paidReason, "has changed since", ">Reject<").WantAbsent(">Approve<")
	}, requireApproval)
}

// Rule 3.
func TestOverviewTabsShareTheReadsForProposals(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Queue.AddDeadLetters("order-18")
		previewRedrive(w).Submit("Propose", "reason=fixed")
		advanceTime(time.Minute)
		w.OpenPage("")
		w.Store.Loads.Store(0)
		basetest.WantEqual(t, "proposals", strings.Count(w.OpenPage("").Body, "Dead letter for order-18"), 1)
		basetest.WantEqual(t, "loads", w.Store.Loads.Load(), 0)
	}, requireApproval)
}

func TestClosingAnApprovedProposalSaysWhoApprovedItAndWhatFollows(t *testing.T) {
	const goingAhead = "The operation is going ahead"
	t.Parallel()
	for name, c := range map[string]struct {
		propose      func(*testEnv) consoletest.BrowserPage
		author, want string
	}{
		"retry":   {proposeRetry, "bob", goingAhead},
		"resolve": {proposePaid, "ann", "The decision has been applied"},
	} {
		t.Run(name, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				c.propose(w)
				author, critic := openAs(w, c.author), openAs(w, "dee")
				openAs(w, "cy").Submit("Approve")
				for _, p := range []consoletest.BrowserPage{
					author.Submit("Withdraw"), critic.Submit("Reject", "reason=wrong"), critic.Submit("Approve"),
				} {
					basetest.WantEqual(t, "status", p.Status, http.StatusConflict)
					p.WantHTML("approved by cy", c.want).Click("Open the operation").WantHTML("<h1>order-17")
				}
			}, requireApproval)
		})
	}
}

func TestWithdrawingARedriveThatWasApprovedSaysThatItIsGoingAhead(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		w.Queue.AddDeadLetters("order-17")
		previewRedrive(w).Submit("Propose", "reason=fixed")
		author := openAs(w, "ann")
		w.NewTab("cy", consoletest.AllPermissions).Get("deadletters").Submit("Preview the redrive").
			Submit("Approve and redrive", "reason=checked")
		author.Submit("Withdraw").WantHTML("approved by cy", "is going ahead", "Open the operation")
		wantSent(t, w, "[order-17]")
	}, requireApproval)
}

func TestClosingARejectedProposalSaysWhoRejectedIt(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		author := openAs(w, "bob")
		openAs(w, "cy").Submit("Reject", "reason=it is pending")
		author.Submit("Withdraw").WantHTML("rejected by cy", "it is pending").WantAbsent("going ahead")
	}, requireApproval)
}

func TestRejectionNeedsAReasonAndClosingAProposalIsConfirmed(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposePaid(w)
		p := openAs(w, "bob").WantHTML("<summary", "Reject…").Submit("Reject", "reason= ").WantHTML("Give a reason")
		basetest.WantEqual(t, "status", p.Status, http.StatusBadRequest)
		openAs(w, "bob").Submit("Reject", "reason=wrong").WantHTML("<h1>Rejected", "order-17", "is closed", "wrong")
		proposePaid(w)
		openAs(w, "ann").WantHTML("<summary", "Withdraw…").Submit("Withdraw").WantHTML("<h1>Withdrawn", "is closed")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}
