package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

const applyToFirst = "Resolve the first one, then ask again"

func TestBackAfterADecisionSaysAlreadyDecided(t *testing.T) {
	t.Parallel()
	for choice, button := range map[string]string{neverRun: "Terminate", runAgain: "Allow retry"} {
		t.Run(button, func(t *testing.T) {
			withConsole(t, func(_ *testing.T, w *testEnv) {
				preview := w.OpenPage(operation("order-17")).Click(choice).WantHTML("Nothing has been changed yet")
				preview.Submit(button, "reason=asked the bank")
				preview.Reload().WantHTML("<h1>Already decided", "ann decided", "asked the bank").
					WantAbsent("Nothing has been changed").WantAbsent("nothing was written")
			})
		})
	}
}

func TestAWorkersChangeIsNotCalledADecision(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		preview := w.OpenPage(operation("order-17")).Click(runAgain)
		preview.Submit("Allow retry", "reason=not listed")
		w.AddUnknownRefunds("order-17")
		preview.Reload().WantHTML("Check again before you decide").WantAbsent("Already decided")
	})
}

func TestBulkPreviewSurvivesAReloadAndAThemeSwitch(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.AddUnknownRefunds("a")
		p := w.OpenPage("").Submit(allDone).Reload().Submit("Dark").WantHTML("Resolve all 2")
		p = p.Submit("Resolve all 2", "reason=listed").Reload().Submit("Dark")
		p.WantHTML("type the number", `value="listed"`).Submit(applyToFirst).WantHTML("1 done")
		p.Reload().WantHTML("ann decided", "Resolve").WantAbsent("Nothing has been changed")
	})
}

func TestBackToARedrivePreviewShowsThePreviewOrTheList(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.Queue.AddDeadLetters("a")
		preview := previewRedrive(w)
		deadLetter := preview.Click("Open the dead letter")
		deadLetter.Submit("Show the body").Submit("Dark").WantHTML("<h1>a")
		preview.Reload().Submit("Redrive", "reason=fixed").WantHTML("Done")
		for _, p := range []consoletest.BrowserPage{preview, deadLetter} {
			p.Reload().WantText("were redriven or released", "Poll for messages")
		}
	})
}

func TestAPreviewIsNotSharedWithOtherUsersOrKeptAcrossARestart(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		p := w.OpenPage(operation("order-17")).Click(neverRun).Submit("Terminate").WantHTML("Give a reason", "checked")
		p.AsUser("bob").Reload().WantHTML("no longer available", "1 operation needs you")
		w.Restart()
		w.OpenPage(p.URL.String()).WantHTML("no longer available", "1 operation needs you")
	})
}

func TestAPreviewOfNothingReturnsToTheList(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		form := url.Values{"verb": {"resolve"}, "queue": {"refund"}}
		p := w.OpenPage("")
		p.SendRequest(http.MethodPost, "preview-decide", form).WantText("Select at least one row", "order-17")
		p.SendRequest(http.MethodPost, "preview-redrive", form).WantText("Select at least one row", "Poll for messages")
	})
}

func TestEnterAppliesToAllRowsOnlyIfTheirNumberWasTyped(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.AddUnknownRefunds("a", "b", "c")
		p := w.OpenPage("").Submit(allDone)
		p.PressEnter("reason", "reason=listed", "count=5").WantHTML("type the number")
		p = p.PressEnter("reason", "reason=listed").WantHTML("1 done", "3 left").Submit("Preview the rest")
		p = p.Submit(applyToFirst, "count=3").WantHTML("1 done", "2 left").Submit("Preview the rest")
		p.PressEnter("count", "count=2").WantHTML("2 done")
		w.WantState(store.StateCompleted, "order-17", "a", "b", "c")
	})
}

func TestBackAfterProposingShowsTheProposalAndNoConflict(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testEnv) consoletest.BrowserPage{
		"decision": func(w *testEnv) consoletest.BrowserPage { return openAs(w, "ann").Click(allDone) },
		"redrive": func(w *testEnv) consoletest.BrowserPage {
			w.EditRecord("order-17", inDoubt)
			w.Queue.AddDeadLetters("order-17")
			return previewRedrive(w)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withConsole(t, func(_ *testing.T, w *testEnv) {
				preview := open(w)
				preview.Submit("Propose", "reason=asked the bank", "provider-id=re_91")
				preview.Reload().WantHTML("You have already made a proposal", "you proposed", "asked the bank").
					WantAbsent("Nothing has been changed").WantAbsent("conflict")
			}, requireApproval)
		})
	}
}
