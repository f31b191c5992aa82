package console_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func previewHeldAs(w *testEnv, user string) consoletest.BrowserPage {
	p := w.NewTab(user, consoletest.AllPermissions).Get("deadletters")
	if strings.Contains(p.Body, ">Poll for messages<") {
		p = p.Submit("Poll for messages")
	}
	return p.Submit("Preview the redrive")
}

func TestANameThatTheTrailChangesCannotApproveItsOwnProposal(t *testing.T) {
	t.Parallel()
	for label, name := range map[string]string{"Latin-1": "J\xfcrgen", "long": strings.Repeat("a", 1025)} {
		t.Run(label, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				openAs(w, name).Click(runAgain).Submit("Propose", "reason=unpaid")
				openAs(w, name).WantHTML(">Withdraw<").WantAbsent(">Approve<")
			}, requireApproval)
		})
	}
}

func TestAReportStopsADeadLetterWithoutAnOperationName(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		w.Queue.AddMessage(memqueue.Message{Attributes: map[string]string{"Idempotency-Key": "order-17"}})
		previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
		approval := previewHeldAs(w, "cy").WantHTML(">Approve and redrive<")
		proposePaid(w)
		approval.Submit("Approve and redrive", "reason=ok")
		wantSent(t, w, "[]")
		previewHeldAs(w, "cy").WantHTML("may belong to the refund operation").WantAbsent(">Approve and redrive<")
	}, requireApproval)
}

// hookedQueue replaces the result of each send with that of after, which takes the send's own result.
type hookedQueue struct {
	admin.Queue
	after func(error) error
}

func (q hookedQueue) OpenRedriver(ctx context.Context) (*admin.Redriver, error) {
	r, err := q.Queue.OpenRedriver(ctx)
	if err == nil {
		send := r.Send
		r.Send = func(ctx context.Context, m *queue.Message) error { return q.after(send(ctx, m)) }
	}
	return r, err
}

func afterSend(after func(error) error) func(*console.Config) {
	return func(c *console.Config) { c.Client.Queues["refund"] = hookedQueue{c.Client.Queues["refund"], after} }
}

func TestAReportDuringABatchStopsALaterDeadLetter(t *testing.T) {
	var report func()
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", func(r *store.Record) {
			inDoubt(r)
			r.Downstream.KeyExpiresAt = r.CreatedAt.AddDate(0, 0, 1) // The redrive needs no approval.
		})
		addOrderedDeadLetter(w, "order-17", "refund")
		addOrderedDeadLetter(w, "order-17", "refund")
		form := openAs(w, "ann").Click(allDone)
		report = sync.OnceFunc(func() { form.Submit("Propose", "reason="+paidReason) })
		previewHeldAs(w, "bob").Submit("Redrive all 2", "reason=fixed", "count=2").
			WantHTML("made or reviewed a proposal")
		basetest.WantEqual(t, "redriven", len(w.Queue.Sent), 1)
	}, requireApproval, afterSend(func(err error) error { report(); return err }))
}

func TestTheDoubtAboutAFailedRedriveOutlivesItsProposal(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.Queue.AddMessage(memqueue.Message{Body: []byte("{}")})
		previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
		previewHeldAs(w, "cy").Submit("Approve and redrive", "reason=ok").WantHTML("Error")
		previewHeldAs(w, "bob").Submit("Propose", "reason=again")
		previewHeldAs(w, "dee").WantHTML("may have been carried out")
	}, requireApproval, afterSend(func(error) error { return consoletest.ErrDown }))
}

func TestRejectingByHashDoesNotSayThatTheOperationIsUnchanged(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposeRetry(w)
		restarted, err := console.New(w.Config)
		basetest.Must(t, err)
		defer func() { basetest.Must(t, restarted.Close(t.Context())) }()
		w.Console = restarted
		w.NewTab("ann", consoletest.AllPermissions).
			Get("proposals?operation=refund&hash="+consoletest.RefundKey("order-17").Hash()).
			Submit("Reject", "reason=paid").WantHTML("may have changed").WantAbsent("is unchanged")
	}, requireApproval)
}

// The default key of a message without a key attribute can be its ID.
func TestAProposalHidesTheIDOfAMessageWithAKey(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		w.Queue.AddDeadLetters("order-17")
		previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
		entries, err := audit.History(t.Context(), w.Trail, consoletest.RefundKey("order-17"))
		basetest.Must(t, err)
		proposal := entries[len(entries)-1].Proposal
		if len(proposal.MessageID) != len(store.Key{}.Hash()) {
			stored, _ := json.Marshal(proposal)
			t.Errorf("the message ID is not a hash: %s", stored)
		}
		openAs(w, "cy").WantHTML("bob proposes").WantAbsent("message id is")
	}, requireApproval)
}

func TestAProposalThatExpiresDuringABatchIsNotCarriedOut(t *testing.T) {
	slowSends := func(c *console.Config) {
		c.Client.Queues["refund"] = hookedQueue{c.Client.Queues["refund"], func(err error) error {
			time.Sleep(3 * time.Second)
			return err
		}}
	}
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		addOrderedDeadLetter(w, "order-17", "refund")
		addOrderedDeadLetter(w, "order-17", "refund")
		previewHeldAs(w, "bob").Submit("Propose all 2", "reason=fixed", "count=2")
		expiry := time.Now().Add(time.Hour)
		advanceTime(59 * time.Minute)
		approval := previewHeldAs(w, "cy")
		advanceTime(time.Until(expiry) - 2*time.Second)
		approval.Submit("Approve and redrive all 2", "reason=ok", "count=2").WantHTML("has expired")
		wantSent(t, w, "[order-17]")
	}, requireApproval, slowSends)
}

// addOrderedDeadLetter adds a dead letter that is redriven only after the previous one. operation may be empty.
func addOrderedDeadLetter(w *testEnv, id, operation string) {
	attributes := map[string]string{"Idempotency-Key": id}
	if operation != "" {
		attributes["Operation-Name"] = operation
	}
	w.Queue.AddMessage(memqueue.Message{Group: "one", Body: []byte(id), Attributes: attributes})
}

func TestADeadLetterWithoutAnOperationNameShowsAnExpiredReport(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		addOrderedDeadLetter(w, "order-17", "")
		proposePaid(w)
		advanceTime(61 * time.Minute)
		previewHeldAs(w, "bob").WantHTML(paidReason).Submit("Propose", "reason=fixed")
		previewHeldAs(w, "cy").WantHTML(paidReason, ">Approve and redrive<")
	}, requireApproval)
}

func proposePaidStep(w *testEnv) {
	openAs(w, "ann").Click("The step “pay-back” took effect").
		Submit("Propose", "reason=paid", "provider-id=re_91", "no-provider-id=")
}

func TestARecordedStepDoesNotBlockADeadLetterWithoutAnOperationName(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addOrderedDeadLetter(w, "order-17", "")
		proposePaidStep(w)
		openAs(w, "cy").Submit("Approve").WantHTML("<h1>Done")
		previewHeldAs(w, "bob").WantHTML(">Propose<")
	}, requireApproval)
}

func TestARecordedStepDoesNotBlockItsRedriveIfItsAuditEntryIsLost(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addOrderedDeadLetter(w, "order-17", "refund")
		proposePaidStep(w)
		w.Trail.Before = func(e audit.Entry) error {
			if e.Outcome == "applied" {
				return consoletest.ErrDown
			}
			return nil
		}
		openAs(w, "cy").Submit("Approve").WantHTML("not fully audited")
		w.Trail.Before = nil
		previewHeldAs(w, "bob").WantHTML(">Redrive<")
	}, requireApproval)
}

func TestAPageFromBeforeAFailedRedriveDoesNotSendItAgain(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", inDoubt)
		addOrderedDeadLetter(w, "order-17", "refund")
		previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
		first, second := previewHeldAs(w, "cy"), previewHeldAs(w, "dee")
		first.Submit("Approve and redrive", "reason=ok").WantHTML("Error")
		second.Submit("Approve and redrive", "reason=ok").WantHTML("may have been carried out")
		wantSent(t, w, "[order-17]")
	}, requireApproval, afterSend(func(error) error { return consoletest.ErrDown }))
}

// needsNewKey is a choice for an operation that [unpaidAndRetryable] has edited.
const needsNewKey = "The provider confirms that nothing took effect, and that a retry needs a new downstream key"

// unpaidAndRetryable makes a record that can be terminated without an approval.
func unpaidAndRetryable(r *store.Record) {
	inDoubt(r)
	r.UnknownEffect, r.Retry.FirstAttemptAt = store.UnknownEffectNone, time.Now()
}

func TestAProposalDuringABulkDecisionStopsALaterRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w, unpaidAndRetryable)
		form := w.Replica().NewTab("ann", consoletest.AllPermissions).Get(operation("order-19")).Click(needsNewKey)
		preview := previewTwoRows(w, "bob", "terminate")
		w.Trail.Before = func(audit.Entry) error {
			w.Trail.Before = nil
			form.Submit("Propose", "reason=still owed")
			return nil
		}
		preview.Submit("Terminate all 2", "reason=old", "count=2").WantHTML("made or reviewed a proposal")
		w.WantState(store.StateTerminated, "order-17")
		w.WantState(store.StateRetryable, "order-19")
	}, requireApproval)
}

func TestABulkDecisionSaysWhoHasDecidedALaterRow(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addSecondRow(w, unpaidAndRetryable)
		other := w.Replica()
		open := func(user string) consoletest.BrowserPage {
			return other.NewTab(user, consoletest.AllPermissions).Get(operation("order-19"))
		}
		preview := previewTwoRows(w, "bob", "terminate")
		w.Trail.Before = func(audit.Entry) error {
			w.Trail.Before = nil
			open("ann").Click(needsNewKey).Submit("Propose", "reason=still owed")
			open("cy").Submit("Approve").WantHTML("<h1>Done")
			return nil
		}
		preview.Submit("Terminate all 2", "reason=old", "count=2").WantHTML("cy decided")
	}, requireApproval)
}
