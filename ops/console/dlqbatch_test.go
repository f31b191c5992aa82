package console_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
)

const findDeadLetter = "If its message is a dead letter"

func TestHeldDeadLettersShowTheCurrentStateOfTheirRecords(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		list := receiveDeadLetters(w).WantHTML("checked", "It runs again")
		detail := list.Click("order-17")
		w.OpenPage(operation("order-17")).Click("The operation is no longer needed").Submit("Terminate", "reason=old")
		detail.Reload().WantHTML("It is terminated").WantAbsent("Preview the redrive")
		list.Reload().WantHTML("It is terminated").WantAbsent("Select order-17")
		basetest.WantEqual(t, "polls", w.Queue.Opens.Load(), 1)
	})
}

// Rule 5: the preview showed a safe redrive, so it must not send a dead letter that has become risky.
func TestReloadInAnotherTabDoesNotRenewAnOldPreview(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		preview := previewRedrive(w)
		w.EditRecord("order-17", inDoubt)
		w.OpenPage("deadletters").WantHTML("can take effect twice")
		preview.Submit("Redrive", "reason=fixed").WantHTML("Skipped", "has changed")
		wantSent(t, w, "[]")
	})
}

func TestNothingIsPreselectedIfTheRecordsCannotBeReread(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		list := receiveDeadLetters(w)
		w.Store.LoadErr = consoletest.ErrDown
		list.Reload().WantHTML("may be out of date", "the server is down", "order-17").WantAbsent("checked")
	})
}

func TestFindingADeadLetterKeepsAnotherTabsRedrive(t *testing.T) {
	t.Parallel()
	for _, heldAlready := range []bool{true, false} {
		t.Run(fmt.Sprint("held already: ", heldAlready), func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("first")
				if heldAlready {
					w.Queue.AddDeadLetters("order-17")
				}
				other := receiveDeadLetters(w).Click("first").Submit("Preview the redrive")
				if !heldAlready {
					w.Queue.AddDeadLetters("second", "order-17")
				}
				own := w.OpenPage(operation("order-17")).Click(runAgain).Submit("Allow retry", "reason=not listed").
					Submit("Find its dead letter").WantAbsent(">first<").WantAbsent(">second<")
				other.Submit("Redrive", "reason=fixed").WantHTML("Done")
				own.Submit("Redrive", "reason=not listed").WantHTML("Done")
				wantSent(t, w, "[first order-17]")
			})
		})
	}
}

func TestFindingNoDeadLetterKeepsAnotherTabsRedrive(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("a")
		other := previewRedrive(w)
		w.OpenPage(operation("order-17")).Submit(findDeadLetter).WantHTML("No dead letter was found")
		other.Submit("Redrive", "reason=fixed").WantHTML("Done")
	})
}

func TestDecisionsShowsThatARedriveFailed(t *testing.T) {
	t.Parallel()
	for want, err := range map[string]error{
		"Redrive failed: check permissions and settings": queue.ErrMisconfigured,
		"Redriven, but still a dead letter":              dlqmeta.ErrRedriveNotDeleted,
		"Redrive failed or was not confirmed":            consoletest.ErrDown,
	} {
		t.Run(want, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("a")
				w.Queue.SendErr = err
				preview := previewRedrive(w)
				preview.Submit("Redrive", "reason=fixed").Click("Decisions").WantHTML(want).WantAbsent("Started")
				w.Queue.SendErr = nil
				p := preview.Submit("Redrive", "reason=fixed").Click("Decisions").WantHTML("Started a redrive", want)
				basetest.WantEqual(t, "redrives shown as started", strings.Count(p.Body, "Started"), 1)
			})
		})
	}
}
