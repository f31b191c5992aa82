package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

func TestProposalStillBlocksARetryAfterARestart(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposePaid(w)
		w.Restart()
		proposeRetry(w).WantHTML("Proposed, in conflict", "ann proposes", paidReason)
		w.Restart()
		openAs(w, "cy").WantHTML("proposals conflict", paidReason, unpaidReason).WantAbsent(">Approve<")

		openAs(w, "bob").Submit("Withdraw")
		openAs(w, "cy").WantHTML("ann proposes").WantAbsent("conflict").Submit("Approve").WantHTML("Done")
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

func TestRestartDoesNotChangeWhetherProposalsConflict(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before    func(*testing.T, *testEnv)
		conflicts bool
	}{
		"another provider id": {func(_ *testing.T, w *testEnv) {
			openAs(w, "bob").Click(allDone).Submit("Propose", "reason=paid", "provider-id=re_92")
		}, true},
		"a redrive": {func(_ *testing.T, w *testEnv) {
			w.EditRecord("order-17", inDoubt)
			w.Queue.AddDeadLetters("order-17")
			previewRedrive(w).AsUser("bob").Submit("Propose", "reason="+unpaidReason)
		}, true},
		"an approved redrive": {func(_ *testing.T, w *testEnv) {
			w.EditRecord("order-17", inDoubt)
			w.Queue.AddDeadLetters("order-17")
			preview := previewRedrive(w)
			preview.AsUser("bob").Submit("Propose", "reason="+unpaidReason)
			preview.Reload().Submit("Approve and redrive", "reason=fine")
		}, false},
		"an approval whose write failed": {func(_ *testing.T, w *testEnv) {
			proposeRetry(w)
			w.Store.WriteErr = consoletest.ErrDown
			openAs(w, "cy").Submit("Approve")
			w.Store.WriteErr = nil
		}, true},
		"a rejection that a worker wrote": {func(t *testing.T, w *testEnv) {
			proposeRetry(w)
			e := audit.Entry{
				Operation: "refund", KeyHash: consoletest.RefundKey("order-17").Hash(), Event: "reject_proposal",
				Operator: "cy", Reason: "wrong (proposed by bob: " + unpaidReason + ")", Time: time.Now(),
			}
			basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{e.AsUnverified()}))
		}, true},
		"a rejection whose audit entry is truncated": {func(_ *testing.T, w *testEnv) {
			openAs(w, "bob").Click(runAgain).Submit("Propose", "reason="+strings.Repeat("銀", 200))
			openAs(w, "cy").Submit("Reject", "reason="+strings.Repeat("誤", 200))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutRestart(t, func(t *testing.T, w *testEnv, restart func()) {
				c.before(t, w)
				restart()
				basetest.WantEqual(t, "conflict", strings.Contains(proposePaid(w).Body, "in conflict"), c.conflicts)
			})
		})
	}
}

func TestDecisionFromElsewhereDoesNotHideAReportedPayment(t *testing.T) {
	withAndWithoutRestart(t, func(t *testing.T, w *testEnv, restart func()) {
		proposePaid(w)
		rec := w.LoadRecord("order-17")
		_, err := w.Config.Client.Decide(t.Context(), rec, admin.Decision{
			Action: admin.ActionAllowRetry, Revision: rec.Revision, By: admin.Actor{Name: "dan", Reason: "unpaid"},
		})
		basetest.Must(t, err)
		w.Queue.AddDeadLetters("order-17")
		restart()
		receiveDeadLetters(w).AsUser("bob").Submit("Preview the redrive").WantHTML(paidReason, ">Propose<")
	})
}

func TestApprovalWhoseOutcomeWasNotAuditedCannotBeWithdrawn(t *testing.T) {
	withAndWithoutRestart(t, func(_ *testing.T, w *testEnv, restart func()) {
		proposeRetry(w)
		w.Trail.Before = func(e audit.Entry) error {
			if e.Outcome != triage.OutcomeIntended {
				return audit.ErrRejected
			}
			return nil
		}
		openAs(w, "cy").Submit("Approve").WantHTML("not fully audited")
		restart()
		openAs(w, "bob").WantAbsent("Withdraw")
	})
}

func TestReplacedProposalIsNotShownAsOpen(t *testing.T) {
	withAndWithoutRestart(t, func(_ *testing.T, w *testEnv, restart func()) {
		proposeRetry(w)
		openAs(w, "bob").Click(allDone).Submit("Propose", "reason=paid after all")
		restart()
		openAs(w, "cy").WantHTML("paid after all", "is closed (replaced)")
	})
}

func TestApprovedProposalDoesNotWarnAgainstALaterRedrive(t *testing.T) {
	withAndWithoutRestart(t, func(_ *testing.T, w *testEnv, restart func()) {
		proposeRetry(w)
		openAs(w, "cy").Submit("Approve")
		w.Queue.AddDeadLetters("order-17")
		restart()
		previewRedrive(w).WantHTML(">Redrive<").WantAbsent("bob proposed")
	})
}

func TestProposedRedriveCanBeWithdrawnAfterARestart(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		w.Queue.AddDeadLetters("order-17")
		previewRedrive(w).Submit("Propose", "reason="+unpaidReason)
		w.Restart()
		previewRedrive(w).WantHTML("waiting for a second operator", "you proposed")
		openAs(w, "ann").Submit("Withdraw").WantHTML("Withdrawn")
	}, requireApproval)
}

func TestCompletedOperationKeepsOnlyTheProposalsAboutItsUnsentMessages(t *testing.T) {
	withAndWithoutRestart(t, func(_ *testing.T, w *testEnv, restart func()) {
		proposeRetry(w)
		advanceTime(time.Minute)
		w.EditRecord("order-17", func(r *store.Record) {
			r.State, r.EndedAt = store.StateCompleted, time.Now()
			r.Steps, r.UnknownEffect = nil, store.UnknownEffectNone
			r.Outbox.Count, r.Outbox.Indexed, r.Attention.Reasons = 1, true, store.AttentionExhausted
		})
		w.Queue.AddDeadLetters("order-17")
		openAs(w, "ann").Click("You sent the messages by hand").Submit("Propose", "reason=sent from the mailer")
		restart()
		receiveDeadLetters(w).AsUser("cy").Submit("Preview the redrive").
			WantHTML("sent from the mailer", ">Propose<").WantAbsent(unpaidReason)
	})
}

func withAndWithoutRestart(t *testing.T, test func(t *testing.T, w *testEnv, restart func())) {
	t.Helper()
	t.Parallel()
	t.Run("no restart", func(t *testing.T) {
		withConsole(t, func(t *testing.T, w *testEnv) { test(t, w, func() {}) }, requireApproval)
	})
	t.Run("restart", func(t *testing.T) {
		withConsole(t, func(t *testing.T, w *testEnv) { test(t, w, w.Restart) }, requireApproval)
	})
}

func TestClosedProposalOnlyWarnsAfterARestart(t *testing.T) {
	t.Parallel()
	for fate, end := range map[string]func(*testEnv){
		"withdrawn":                func(w *testEnv) { openAs(w, "ann").Submit("Withdraw") },
		"rejected by bob: “wrong”": func(w *testEnv) { openAs(w, "bob").Submit("Reject", "reason=wrong") },
		"expired":                  func(*testEnv) { advanceTime(61 * time.Minute) },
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
		receiveDeadLetters(w).WantHTML(cause).WantAbsent("checked>").Submit("Preview the redrive").
			WantHTML(cause).WantAbsent(">Redrive<")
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
