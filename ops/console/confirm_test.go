package console_test

// These tests check that a confirmation does only what its page showed, to the rows that it showed, or nothing.

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

const (
	noLongerNeeded = "The operation is no longer needed"
	theFirstOne    = " the first one, then ask again"
)

// addSecondRow adds order-19 after order-17, and applies the edits to both.
func addSecondRow(w *testEnv, edits ...func(*store.Record)) {
	advanceTime(time.Second)
	w.AddUnknownRefunds("order-19")
	for _, edit := range edits {
		w.EditRecord("order-17", edit)
		w.EditRecord("order-19", edit)
	}
}

func previewTwoRows(w *testEnv, user, action string) consoletest.BrowserPage {
	form := formFor(w, action, "order-17", "order-19")
	form.Del("all")
	form.Del("count")
	return w.NewTab(user, consoletest.AllPermissions).Get("preview-decide?"+form.Encode()).
		WantHTML("order-17", "order-19")
}

func previewRedriveAs(w *testEnv, user string) consoletest.BrowserPage {
	return w.NewTab(user, consoletest.AllPermissions).Get("deadletters").Submit("Preview the redrive")
}

func wantNotAudited(t *testing.T, w *testEnv, event, operator, id string) {
	t.Helper()
	entries, err := w.Trail.Decisions(t.Context(), time.Time{})
	basetest.Must(t, err)
	for _, e := range entries {
		isAboutRow := e.KeyHash == consoletest.RefundKey(id).Hash()
		if isAboutRow && e.Operator == operator && strings.HasPrefix(e.Event, event) {
			t.Errorf("%s did %q to %s, which the page did not offer", operator, e.Event, id)
		}
	}
}

func TestResentFirstButtonDoesNotRetryTheSecondRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "allow-retry")
		p.Submit("Allow retry for"+theFirstOne, "reason=not listed")
		p.Submit("Allow retry for"+theFirstOne, "reason=not listed")
		w.WantState(store.StateUnknown, "order-19")
	})
}

// The first row is in doubt and needs approval. The second does not.
func TestProposingTheFirstRowNeverRedrivesTheSecond(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addSecondRow(w, exhausted)
		w.EditRecord("order-17", inDoubt)
		w.Queue.AddDeadLetters("order-17", "order-19")
		p := previewRedrive(w)
		openAs(w, "bob").Click(allDone).Submit("Propose", "reason="+paidReason)
		openAs(w, "cy").Submit("Approve").WantHTML("Done").Get("deadletters")
		p.Submit("Propose"+theFirstOne, "reason=fixed")
		wantSent(t, w, "[]")
	}, requireApproval)
}

func TestProposingTheFirstRowNeverTerminatesTheSecond(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		w.EditRecord("order-19", exhausted)
		disputeRedrive(w)
		p := previewTwoRows(w, "bob", "terminate")
		openAs(w, "cy").Submit("Approve").WantHTML("Done")
		p.Submit("Propose"+theFirstOne, "reason=old")
		w.WantState(store.StateRetryable, "order-19")
	}, requireApproval)
}

func TestRedrivingATerminatedFirstRowDoesNotSendTheSecond(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addSecondRow(w, exhausted)
		w.Queue.AddDeadLetters("order-17", "order-19")
		p := previewRedrive(w)
		openAs(w, "ann").Click(noLongerNeeded).Submit("Terminate", "reason=old").Get("deadletters")
		p.Submit("Redrive"+theFirstOne, "reason=fixed")
		wantSent(t, w, "[]")
	})
}

func TestFirstButtonInTwoTabsTerminatesOneRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w, exhausted)
		one, two := previewTwoRows(w, "ann", "terminate"), previewTwoRows(w, "ann", "terminate")
		one.Submit("Terminate"+theFirstOne, "reason=old")
		two.Submit("Terminate"+theFirstOne, "reason=old")
		w.WantState(store.StateRetryable, "order-19")
	})
}

func proposeRedriveAs(w *testEnv, proposers ...string) {
	w.EditRecord("order-17", inDoubt)
	w.Queue.AddDeadLetters("order-17")
	receiveDeadLetters(w)
	for _, user := range proposers { // Without Decide, a second user proposes instead of approving.
		w.NewTab(user, consoletest.AllPermissions&^console.Decide).Get("deadletters").Submit("Preview the redrive").
			Submit("Propose", "reason="+user+" found nothing").WantHTML("Proposed")
		advanceTime(time.Second)
	}
}

func TestApprovalOfAWithdrawnRedriveDoesNotBecomeAProposal(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposeRedriveAs(w, "bob")
		p := previewRedriveAs(w, "cy")
		openAs(w, "bob").Submit("Withdraw")
		p.Submit("Approve and redrive", "reason=fine")
		wantNotAudited(t, w, "propose", "cy", "order-17")
	}, requireApproval)
}

func TestFirstButtonDoesNothingAfterAWorkerRewritesTheFirstRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "resolve")
		w.EditRecord("order-17", func(*store.Record) {})
		p.Submit("Resolve"+theFirstOne, "reason=paid")
		w.WantState(store.StateUnknown, "order-19")
	})
}

func TestEnterDoesNothingAfterAWorkerRewritesTheFirstRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "allow-retry")
		w.EditRecord("order-17", func(*store.Record) {})
		p.PressEnter("reason", "reason=not listed")
		w.WantState(store.StateUnknown, "order-19")
	})
}

func TestResentPreviewOfTheRemainingRowsActsOnOneRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		advanceTime(time.Second)
		w.AddUnknownRefunds("order-21")
		rest := w.OpenPage("").Submit(runAgain).Submit("Allow retry for"+theFirstOne, "reason=not listed").
			Submit("Preview the rest")
		rest.Submit("Allow retry for" + theFirstOne)
		rest.Submit("Allow retry for" + theFirstOne)
		w.WantState(store.StateUnknown, "order-21")
	})
}

func TestTerminationDoesNotBecomeAProposal(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", func(r *store.Record) {
			inDoubt(r)
			r.UnknownEffect, r.Retry.FirstAttemptAt = store.UnknownEffectNone, time.Now()
		})
		p := openAs(w, "bob").Click(noLongerNeeded)
		openAs(w, "ann").
			Click("The provider confirms that nothing took effect, and that a retry needs a new downstream key").
			Submit("Propose", "reason=cached")
		p.Submit("Terminate", "reason=old")
		wantNotAudited(t, w, "propose", "bob", "order-17")
	}, requireApproval)
}

func TestApprovingAllRowsProposesNone(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addSecondRow(w, inDoubt)
		w.Queue.AddDeadLetters("order-17", "order-19")
		previewRedrive(w).Submit("Propose all 2", "reason=fixed", "count=2")
		p := previewRedriveAs(w, "cy")
		openAs(w, "ann").Submit("Withdraw")
		p.Submit("Approve and redrive all 2", "reason=fine", "count=2")
		wantNotAudited(t, w, "propose", "cy", "order-17")
	}, requireApproval)
}

// The page says "You are approving a proposal by bob". Bob withdraws it because he has found the payment.
func TestApprovalDoesNotMoveToAnotherOperatorsProposal(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposeRedriveAs(w, "bob", "dee")
		p := previewRedriveAs(w, "cy").WantHTML("approving a proposal by bob")
		openAs(w, "bob").Submit("Withdraw", "reason=it is paid")
		p.Submit("Approve and redrive", "reason=fine")
		wantSent(t, w, "[]")
	}, requireApproval)
}

// Two operators have proposed a retry. One finds the payment and withdraws, after the approver's page was loaded.
func TestApprovalFailsAfterAnUnseenWithdrawal(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		advanceTime(time.Second)
		openAs(w, "dee").Click(runAgain).Submit("Propose", "reason=same here")
		p := openAs(w, "cy")
		openAs(w, "dee").Submit("Withdraw", "reason=it is paid")
		p.Submit("Approve")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}

// An older tab did not say that proposing would replace its user's report of a payment.
func TestOldTabDoesNotReplaceAReportedPayment(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		p := openAs(w, "ann").Click(runAgain)
		proposePaid(w)
		p.Submit("Propose", "reason=not listed")
		wantNotAudited(t, w, "propose_allow-retry", "ann", "order-17")
	}, requireApproval)
}

func TestFirstButtonWorksAlthoughAnotherRowHasChanged(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "allow-retry")
		w.EditRecord("order-19", func(*store.Record) {})
		p.Submit("Allow retry for"+theFirstOne, "reason=not listed").WantHTML("1 done, 1 skipped")
		w.WantState(store.StateRetryable, "order-17")
	})
}

func TestFirstButtonWorksAlthoughAnotherRowHasANewProposal(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "allow-retry")
		w.NewTab("bob", consoletest.AllPermissions).Get(operation("order-19")).Click(allDone).
			Submit("Propose", "reason="+paidReason)
		p.Submit("Propose"+theFirstOne, "reason=not listed").WantHTML("1 proposed").
			Submit("Preview the rest").WantHTML("order-19", paidReason)
	}, requireApproval)
}

func TestAllButtonSkipsAChangedRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "allow-retry")
		w.EditRecord("order-17", func(*store.Record) {})
		p.Submit("Allow retry for all 2", "reason=not listed", "count=2").WantHTML("1 done, 1 skipped")
		w.WantState(store.StateUnknown, "order-17")
	})
}

func TestResentRedriveSendsOneMessage(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addSecondRow(w, exhausted)
		w.Queue.AddDeadLetters("order-17", "order-19")
		p := previewRedrive(w)
		p.Submit("Redrive"+theFirstOne, "reason=fixed")
		p.Submit("Redrive"+theFirstOne, "reason=fixed")
		wantSent(t, w, "[order-17]")
	})
}

func TestResentReportOnlyOpensAPreview(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		report := previewTwoRows(w, "ann", "allow-retry").Submit("Allow retry for"+theFirstOne, "reason=not listed")
		report.Submit("Preview the rest")
		report.Reload().Submit("Preview the rest")
		w.WantState(store.StateUnknown, "order-19")
	})
}

func TestPreviewCanBeConfirmedAfterARestart(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w)
		p := previewTwoRows(w, "ann", "allow-retry")
		w.Restart()
		p.Via(w.Console).Submit("Allow retry for"+theFirstOne, "reason=not listed").WantHTML("1 done")
	})
}
