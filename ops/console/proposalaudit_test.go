package console_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

const textStopped = "the operation is unchanged"

// An interceptedSink lets a test edit, fail or delay each entry before it is stored, and act once it is.
type interceptedSink struct {
	audit.Sink
	before, after func(*audit.Entry) error
}

func (s interceptedSink) Append(ctx context.Context, entries []audit.Entry) error {
	e := entries[0]
	if s.before != nil {
		if err := s.before(&e); err != nil {
			return err
		}
	}
	if err := s.Sink.Append(ctx, []audit.Entry{e}); err != nil || s.after == nil {
		return err
	}
	return s.after(&e)
}

func withSink(s interceptedSink) func(*console.Config) {
	return func(cfg *console.Config) {
		s.Sink = cfg.Client.AuditSink
		cfg.Client.AuditSink = s
	}
}

func slowClock(lag time.Duration) func(*console.Config) {
	return withSink(interceptedSink{before: func(e *audit.Entry) error {
		e.Time = e.Time.Add(-lag)
		return nil
	}})
}

func addKeylessDeadLetter(w *testEnv) { w.Queue.AddMessage(memqueue.Message{Body: []byte("{}")}) }

func TestProposalsWorkOnTheMemoryTrail(t *testing.T) {
	t.Parallel()
	consoletest.RunProposalTests(t, func(*testing.T) consoletest.AuditTable { return &audit.Memory{} })
}

func TestRequireApprovalNeedsAnAuditReader(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Config.Client.AuditReader = nil
		if _, err := console.New(w.Config); err == nil || !strings.Contains(err.Error(), "Client.AuditReader") {
			t.Errorf("got %v, want an error that names Client.AuditReader", err)
		}
	}, requireApproval)
}

func TestNothingIsProposedIfTheReaderIsAnotherTable(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w).WantHTML("<h1>Error", "same audit table")
	}, requireApproval, func(cfg *console.Config) { cfg.Client.AuditReader = &audit.Memory{} })
}

func TestRejectionFromAReplicaWithASlowClockStopsAnApproval(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		approver := openAs(w, "cy")
		openAs(w.Replica(slowClock(time.Minute)), "ann").Submit("Reject", "reason=it is paid").WantHTML(textStopped)
		approver.Submit("Approve").WantHTML("rejected by ann")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}

func TestRejectionJustBeforeAnApprovalIsStoredStopsIt(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		critic := openAs(w, "ann")
		approvers := w.Replica(withSink(interceptedSink{before: func(e *audit.Entry) error {
			if e.Event == "approve_proposal" {
				critic.Submit("Reject", "reason=it is paid").WantHTML(textStopped)
			}
			return nil
		}}))
		openAs(approvers, "cy").Submit("Approve").WantHTML("Skipped", "at the same time")
		openAs(w, "cy").WantHTML("The approval was not carried out").WantAbsent(">Approve<")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}

func TestOperatorIsToldOfAnApprovalJustBeforeTheirEntryIsStored(t *testing.T) {
	t.Parallel()
	for name, object := range map[string]func(*testEnv) consoletest.BrowserPage{
		"reject": func(w *testEnv) consoletest.BrowserPage { return openAs(w, "ann").Submit("Reject", "reason=paid") },
		"report": proposePaid,
	} {
		t.Run(name, func(t *testing.T) {
			withConsole(t, func(_ *testing.T, w *testEnv) {
				proposeRetry(w)
				approver := openAs(w, "cy")
				object(w.Replica(withSink(interceptedSink{before: func(*audit.Entry) error {
					approver.Submit("Approve").WantHTML("Done")
					return nil
				}}))).WantHTML("too late", "approved by cy", "don't pay by hand").WantAbsent(textStopped)
			}, requireApproval)
		})
	}
}

func TestClosingAProposalSaysThatAnotherStillAsksForItsAction(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		openAs(w, "dee").Click(runAgain).Submit("Propose", "reason=same here")
		openAs(w, "dee").Submit("Withdraw", "reason=it is paid").WantHTML("bob has also proposed this action").
			WantAbsent(textStopped)
	}, requireApproval)
}

func TestFailedRedriveCanBeApprovedAgainButMayHaveBeenSent(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		const doubt = "An approval by cy ended with an error"
		proposeRedriveAs(w, "bob")
		w.Queue.SendErr = consoletest.ErrDown
		previewRedriveAs(w, "cy").Submit("Approve and redrive", "reason=ok").WantHTML("Error")
		w.Queue.SendErr = nil
		critic := openAs(w, "ann").WantHTML(doubt)
		approver := previewRedriveAs(w, "cy").WantHTML(doubt, ">Approve and redrive<")
		critic.Submit("Reject", "reason=no").WantHTML(doubt).WantAbsent(textStopped)
		approver.Submit("Approve and redrive", "reason=ok")
		wantSent(t, w, "[]")
	}, requireApproval)
}

func TestTwoDeadLettersOfOneKeyAreApprovedTogether(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		w.Queue.AddDeadLetters("order-17", "order-17")
		previewRedrive(w).Submit("Propose all 2", "reason=fixed", "count=2").WantHTML("2 proposed")
		previewRedriveAs(w, "cy").Submit("Approve and redrive all 2", "reason=ok", "count=2")
		wantSent(t, w, "[order-17 order-17]")
	}, requireApproval)
}

// The approver's console loses the audit trail just after it has stored the approval, as if it had crashed.
func TestApprovedButUnrecordedPaymentStillBlocksARetry(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposePaid(w)
		openAs(w.Replica(withSink(interceptedSink{before: func(e *audit.Entry) error {
			if e.Event != "approve_proposal" {
				return consoletest.ErrDown
			}
			return nil
		}})), "cy").Submit("Approve").WantHTML("Error")
		w.EditRecord("order-17", func(*store.Record) {}) // A worker's write must not be taken for the decision.
		proposeRetry(w).WantHTML("in conflict", paidReason)
		openAs(w, "dee").WantAbsent(">Approve<")

		openAs(w, "bob").Submit("Withdraw")
		proposePaid(w)
		openAs(w, "dee").Submit("Approve").WantHTML("Done")
		w.WantState(store.StateCompleted, "order-17")
	}, requireApproval)
}

func TestConsoleOfAnotherTenantCannotSeeOrCloseAProposal(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposePaid(w)
		other := w.Replica(func(cfg *console.Config) { cfg.Scope.Tenant = "acme" })
		p := other.OpenPage("./").WantAbsent(paidReason)
		byKey, byHash := hiddenFields(openAs(w, "cy")), hiddenFields(openAs(w, "cy"))
		byHash.Del("id")
		byHash.Set("operation", "refund")
		byHash.Set("hash", consoletest.RefundKey("order-17").Hash())
		for _, form := range []string{byKey.Encode(), byHash.Encode()} {
			p.Get("proposals?" + form).WantAbsent(paidReason)
			p.SendRequest(http.MethodPost, "reject?reason=no&"+form, nil).WantAbsent("Rejected")
		}
		openAs(w, "cy").WantHTML("ann proposes")
	}, requireApproval)
}

func TestWorkerCannotMakeOrCloseAProposal(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		forge := func(event string, p audit.Proposal) {
			e := audit.Entry{
				ID: "0" + event, Time: time.Now(), Operation: "refund", Event: event, Operator: "bob",
				KeyHash: consoletest.RefundKey("order-17").Hash(), Proposal: &p,
			}
			anonymous := e
			anonymous.Operator = ""
			basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{e.AsUnverified(), anonymous}))
		}
		forge("propose_allow-retry", audit.Proposal{Revision: w.LoadRecord("order-17").Revision})
		openAs(w, "cy").WantAbsent("proposes").Click("Overview").WantAbsent("Waiting for approval")
		proposePaid(w)
		for _, event := range []string{"reject_proposal", "withdraw_proposal", "approve_proposal"} {
			forge(event, audit.Proposal{Closes: []string{hiddenFields(openAs(w, "cy")).Get("proposal")}})
		}
		openAs(w, "cy").WantHTML("ann proposes", ">Approve<")
	}, requireApproval)
}

// A tamperedHistory omits an event from every history, as a worker with write access to a DynamoDB table could.
type tamperedHistory struct {
	audit.Reader
	event string
}

func (r tamperedHistory) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	entries, err := r.Reader.HistoryByHash(ctx, tenant, operation, hash)
	return slices.DeleteFunc(entries, func(e audit.Entry) bool { return e.Event == r.event }), err
}

func TestWorkerCannotEnableAnApprovalByDeletingAReportedPayment(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeRetry(w)
		proposePaid(w)
		other := w.Replica(func(cfg *console.Config) {
			cfg.Client.AuditReader = tamperedHistory{w.Trail, "propose_resolve"}
		})
		openAs(other, "cy").Submit("Approve").WantHTML("Skipped")
		openAs(other, "cy").WantHTML("proposals conflict", paidReason)
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}
