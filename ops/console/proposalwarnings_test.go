package console_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// This file tests that an approver sees every rejection and every failed send that concerns the key.

const mayHaveBeenSent = "may have been carried out"

// previewPositions previews the redrive of the held dead letters at the given positions.
func previewPositions(w *testEnv, user string, positions ...int) consoletest.BrowserPage {
	list := w.NewTab(user, consoletest.AllPermissions).Get("deadletters")
	for i, item := range regexp.MustCompile(`name="item" value="[^"]*"`).FindAllString(list.Body, -1) {
		if !slices.Contains(positions, i) {
			list.Body = strings.Replace(list.Body, item, `name="unchecked" value=""`, 1)
		}
	}
	return list.Submit("Preview the redrive")
}

func TestAnApproversOwnProposalDoesNotStandInForOneThatExpiresDuringABatch(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		addOrderedDeadLetter(w, "order-17", "refund")
		addOrderedDeadLetter(w, "order-17", "refund")
		previewHeldAs(w, "bob").Submit("Propose all 2", "reason=fixed", "count=2")
		expiry := time.Now().Add(time.Hour)
		advanceTime(30 * time.Minute)
		proposePaid(w) // Because of this conflict, cy proposes instead of approving.
		previewHeldAs(w, "cy").Submit("Propose all 2", "reason=I agree", "count=2")
		openAs(w, "ann").Submit("Withdraw")
		advanceTime(29 * time.Minute)
		approval := previewHeldAs(w, "cy")
		advanceTime(time.Until(expiry) - 2*time.Second)
		approval.Submit("Approve and redrive all 2", "reason=ok", "count=2")
		wantSent(t, w, "[order-17]")
	}, requireApproval, afterSend(func(err error) error { time.Sleep(3 * time.Second); return err }))
}

func TestAPageFromBeforeASecondFailedRedriveDoesNotSendItAgain(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		addOrderedDeadLetter(w, "order-17", "refund")
		previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
		w.Queue.SendErr = consoletest.ErrDown
		previewHeldAs(w, "cy").Submit("Approve and redrive", "reason=ok").WantHTML("Error")
		w.Queue.SendErr = nil
		first, second := previewHeldAs(w, "cy"), previewHeldAs(w, "dee")
		first.Submit("Approve and redrive", "reason=ok").WantHTML("Error") // Only the response is lost.
		second.Submit("Approve and redrive", "reason=ok")
		wantSent(t, w, "[order-17]")
	}, requireApproval, afterSend(func(error) error { return consoletest.ErrDown }))
}

func TestAFailedRedriveIsShownIfItsAuditEntryIsLostToo(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		addOrderedDeadLetter(w, "order-17", "refund")
		previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
		w.Trail.Before = func(audit.Entry) error {
			if len(w.Queue.Sent) > 0 { // The network fails during the send.
				return consoletest.ErrDown
			}
			return nil
		}
		previewHeldAs(w, "cy").Submit("Approve and redrive", "reason=ok").WantHTML("Error")
		w.Trail.Before = nil
		previewHeldAs(w, "bob").Submit("Propose", "reason=again")
		previewHeldAs(w, "dee").WantHTML(mayHaveBeenSent, ">Approve and redrive<")
	}, requireApproval, afterSend(func(error) error { return consoletest.ErrDown }))
}

// redriveOneOfTwo proposes to redrive two dead letters of order-17, and approves only the second.
func redriveOneOfTwo(w *testEnv) {
	w.EditRecord("order-17", inDoubt)
	w.Queue.AddDeadLetters("order-17", "order-17")
	previewHeldAs(w, "bob").Submit("Propose all 2", "reason=fixed", "count=2")
	advanceTime(time.Minute)
	previewPositions(w, "cy", 1).Submit("Approve and redrive", "reason=ok")
}

func TestAFailedRedriveOutlivesTheApprovalOfAnotherDeadLetter(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		redriveOneOfTwo(w)
		w.Queue.SendErr = consoletest.ErrDown
		previewHeldAs(w, "dee").Submit("Approve and redrive", "reason=ok").WantHTML("Error")
		w.EditRecord("order-17", inDoubt) // The worker's attempt times out again.
		advanceTime(61 * time.Minute)
		previewHeldAs(w, "bob").WantHTML(mayHaveBeenSent)
	}, requireApproval)
}

func TestARejectionThatFollowsTheApprovalOfAnotherDeadLetterIsShown(t *testing.T) {
	for _, lag := range []time.Duration{0, 5 * time.Second} {
		t.Run("clock slow by "+lag.String(), func(t *testing.T) {
			withConsole(t, func(_ *testing.T, w *testEnv) {
				redriveOneOfTwo(w)
				w.EditRecord("order-17", inDoubt) // The worker's attempt times out again.
				advanceTime(time.Second)
				openAs(w.Replica(slowClock(lag)), "dee").Submit("Reject", "reason="+paidReason)
				previewHeldAs(w, "bob").Submit("Propose", "reason=again")
				previewHeldAs(w, "cy").WantHTML(paidReason, ">Approve and redrive<")
			}, requireApproval)
		})
	}
}

func TestAReportIsShownIfItsStepCompletesWithAnotherProviderID(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addOrderedDeadLetter(w, "order-17", "refund")
		proposePaidStep(w)
		w.Trail.Before = func(e audit.Entry) error {
			if e.Event != "approve_proposal" {
				return consoletest.ErrDown
			}
			return nil
		}
		openAs(w, "cy").Submit("Approve").WantHTML("Error")
		w.Trail.Before = nil
		w.EditRecord("order-17", func(r *store.Record) { // A resend pays again, and the handler then fails.
			steps := r.Steps
			exhausted(r)
			r.Steps, r.UnknownEffect = steps, store.UnknownEffectNone
			r.Steps[0].State, r.Steps[0].ProviderID = store.StepCompleted, "re_92"
		})
		previewHeldAs(w, "bob").WantHTML("ann proposed").WantAbsent(">Redrive<")
	}, requireApproval)
}

func TestAnApprovedRedriveCausesNoWarningAboutAnotherDeadLetter(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		redriveOneOfTwo(w)
		previewHeldAs(w, "dee").WantHTML(">Approve and redrive<").
			WantAbsent(mayHaveBeenSent).WantAbsent("bob proposes")
	}, requireApproval)
}
