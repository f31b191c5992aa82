package console_test

import (
	"context"
	"net/url"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// reviewAs opens the proposals for order-17 under an operation name, which may be empty.
func reviewAs(w *testEnv, user, operation string) consoletest.BrowserPage {
	key := dedupe.Key{Operation: operation, ID: "order-17"}
	return w.NewTab(user, consoletest.AllPermissions).Get("proposals?operation=" + operation + "&hash=" + key.Hash())
}

// proposeNamelessRedrive returns the page on which dee can reject the proposal.
func proposeNamelessRedrive(w *testEnv) consoletest.BrowserPage {
	addOrderedDeadLetter(w, "order-17", "")
	previewHeldAs(w, "bob").Submit("Propose", "reason=fixed")
	return reviewAs(w, "dee", "")
}

func TestARejectedRedriveWithoutAnOperationNameIsShownBeforeARetry(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeNamelessRedrive(w).Submit("Reject", "reason="+paidReason)
		openAs(w, "bob").Click(runAgain).WantHTML(paidReason).Submit("Propose", "reason=unpaid")
		openAs(w, "cy").WantHTML(paidReason).Submit("Approve").WantHTML("<h1>Done")
	}, requireApproval)
}

func TestARejectedRedriveWithoutAnOperationNameOutdatesAnApprovalPage(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		review := proposeNamelessRedrive(w)
		proposeRetry(w)
		approval := openAs(w, "cy")
		review.Submit("Reject", "reason="+paidReason)
		approval.Submit("Approve").WantHTML("nothing was changed")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}

func TestARejectedRedriveWithoutAnOperationNameStopsAConcurrentApproval(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		review := proposeNamelessRedrive(w)
		proposeRetry(w)
		w.Trail.Before = func(audit.Entry) error {
			w.Trail.Before = nil
			review.Submit("Reject", "reason="+paidReason)
			return nil
		}
		openAs(w, "cy").Submit("Approve").WantHTML("made or reviewed a proposal")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}

func TestAConsoleForOneOperationHidesTheProposalsOfADeadLetterWithoutAName(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeNamelessRedrive(w).Submit("Reject", "reason="+paidReason)
		scoped := w.Replica(func(c *console.Config) { c.Scope.Operation = "refund" })
		openAs(scoped, "bob").Click(runAgain).WantAbsent(paidReason)
	}, requireApproval)
}

func TestARejectionDuringABatchStopsAnotherDeadLetterWithItsKey(t *testing.T) {
	for _, names := range [][2]string{{"refund", "refund"}, {"", "refund"}, {"refund", ""}} {
		sent, rejected := names[0], names[1]
		t.Run(sent+" after "+rejected, func(t *testing.T) {
			var reject func()
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.EditRecord("order-17", inDoubt)
				addOrderedDeadLetter(w, "order-18", "refund")
				addOrderedDeadLetter(w, "order-17", sent)
				addOrderedDeadLetter(w, "order-17", rejected)
				receiveDeadLetters(w)
				previewPositions(w, "bob", 2).Submit("Propose", "reason=fixed")
				review := reviewAs(w, "dee", rejected)
				reject = sync.OnceFunc(func() { review.Submit("Reject", "reason="+paidReason) })
				previewPositions(w, "bob", 0, 1).Submit("Propose all 2", "reason=fixed", "count=2")
				previewPositions(w, "cy", 0, 1).Submit("Approve and redrive all 2", "reason=ok", "count=2")
				wantSent(t, w, "[order-18]")
				previewPositions(w, "cy", 0).WantHTML(paidReason, ">Approve and redrive<")
			}, requireApproval, withSlowQueue, afterSend(func(err error) error { reject(); return err }))
		})
	}
}

// newerRecordStore cannot read the records of the thumbnail operation.
type newerRecordStore struct{ store.Store }

func (s newerRecordStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if key.Operation == "thumbnail" {
		return store.Record{}, store.ErrNewerSchema
	}
	return s.Store.Load(ctx, key)
}

func TestAnUnreadableRecordWithoutProposalsDoesNotBlockAnotherQueuesRedrive(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		client, err := dedupe.NewClient(newerRecordStore{w.Store}, dedupe.Config{})
		basetest.Must(t, err)
		w.Config.Client.Dedupe = client
		w.Config.Client.Queues["thumbnail"] = consoletest.New(t).Queue
		w.Restart()
		addOrderedDeadLetter(w, "order-17", "")
		previewHeldAs(w, "bob").WantHTML("A second operator must approve")
	}, requireApproval)
}

func TestAReportStopsAConcurrentRedriveWithoutAnOperationName(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposeNamelessRedrive(w)
		report := openAs(w, "ann").Click(allDone)
		w.Trail.Before = func(audit.Entry) error {
			w.Trail.Before = nil
			report.Submit("Propose", "reason="+paidReason)
			return nil
		}
		previewHeldAs(w, "cy").Submit("Approve and redrive", "reason=ok")
		wantSent(t, w, "[]")
	}, requireApproval)
}

func TestABatchWithAndWithoutAnOperationNameCanBeRepeatedAfterAFailedSend(t *testing.T) {
	for _, names := range [][2]string{{"", "refund"}, {"refund", ""}} {
		t.Run(names[0]+" before "+names[1], func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.EditRecord("order-17", inDoubt)
				addOrderedDeadLetter(w, "order-17", names[0])
				addOrderedDeadLetter(w, "order-17", names[1])
				previewHeldAs(w, "bob").Submit("Propose all 2", "reason=fixed", "count=2")
				w.Queue.SendErr = consoletest.ErrDown
				previewHeldAs(w, "cy").Submit("Approve and redrive all 2", "reason=ok", "count=2").WantHTML("Error")
				w.Queue.SendErr = nil
				previewPositions(w, "cy", 1).WantHTML(mayHaveBeenSent)
				previewHeldAs(w, "cy").Submit("Approve and redrive all 2", "reason=ok", "count=2")
				wantSent(t, w, "[order-17 order-17]")
			}, requireApproval)
		})
	}
}

// The audit trail does not show whether such a dead letter was sent, so an approval cannot settle the question.
func TestARejectedRedriveWithoutAnOperationNameIsShownDespiteALaterApproval(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeNamelessRedrive(w).Submit("Reject", "reason="+paidReason)
		previewHeldAs(w, "bob").Submit("Propose", "reason=again")
		previewHeldAs(w, "cy").Submit("Approve and redrive", "reason=ok").WantHTML("<h1>Done")
		openAs(w, "bob").Click(runAgain).WantHTML(paidReason)
	}, requireApproval)
}

func TestARejectedRedriveWithoutAnOperationNameOutdatesAPreview(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		review := proposeNamelessRedrive(w)
		preview := openAs(w, "bob").Click(runAgain)
		review.Submit("Reject", "reason="+paidReason)
		preview.Submit("Propose", "reason=unpaid").WantHTML("Nothing was done", paidReason)
	}, requireApproval)
}

func TestARejectedRedriveWithoutAnOperationNameIsNotShownToAnotherTenant(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		proposeNamelessRedrive(w).Submit("Reject", "reason="+paidReason)
		key := store.Key{Tenant: "acme", Operation: "refund", ID: "order-17"}
		w.EditRecord("order-17", func(r *store.Record) { r.Key = key })
		w.OpenPage("operation?id=" + url.QueryEscape(key.StoreID())).Click(runAgain).WantAbsent(paidReason)
	}, requireApproval)
}

// A failingReader cannot read the histories under the operation names in down.
type failingReader struct {
	audit.Reader
	down map[string]bool
}

func (r failingReader) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	if r.down[operation] {
		return nil, consoletest.ErrDown
	}
	return r.Reader.HistoryByHash(ctx, tenant, operation, hash)
}

func TestNothingIsApprovedUnlessBothOfAKeysHistoriesCanBeRead(t *testing.T) {
	for _, operation := range []string{"", "refund"} {
		t.Run("unreadable: "+operation, func(t *testing.T) {
			down := map[string]bool{}
			withConsole(t, func(_ *testing.T, w *testEnv) {
				proposeNamelessRedrive(w)
				proposeRetry(w)
				retry := openAs(w, "cy")
				down[operation] = true
				retry.Submit("Approve").WantHTML("cannot be read")
				w.WantState(store.StateUnknown, "order-17")
				previewHeldAs(w, "cy").WantHTML("cannot be read")
			}, requireApproval, func(c *console.Config) {
				c.Client.AuditReader = failingReader{c.Client.AuditReader, down}
			})
		})
	}
}

func TestRejectingAFailedRedriveWithoutAnOperationNameStopsAConcurrentApproval(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		review := proposeNamelessRedrive(w)
		w.Queue.SendErr = consoletest.ErrDown
		previewHeldAs(w, "cy").Submit("Approve and redrive", "reason=ok")
		proposeRetry(w)
		approval := openAs(w, "cy").WantHTML(mayHaveBeenSent)
		w.Trail.Before = func(audit.Entry) error {
			w.Trail.Before = nil
			review.Submit("Reject", "reason="+paidReason)
			return nil
		}
		approval.Submit("Approve")
		w.WantState(store.StateUnknown, "order-17")
	}, requireApproval)
}
