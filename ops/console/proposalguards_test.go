package console_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"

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
		for _, id := range []string{"order-17", "order-17"} {
			w.Queue.AddMessage(memqueue.Message{Group: "one", Attributes: map[string]string{
				"Idempotency-Key": id, "Operation-Name": "refund",
			}})
		}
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
	}, requireApproval)
}
