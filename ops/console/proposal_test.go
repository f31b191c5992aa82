package console_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func secondPerson(c *console.Config) { c.SecondPerson = true }

// propose lets ann propose a retry, and returns the page on which bob can answer.
func propose(w *world) consoletest.Page {
	return w.Open(operation("order-17")).Click(runAgain).Press("Propose", "reason=not listed").Has("Proposed").
		As("bob").Click("Now").Has("Waiting for a second person").Click("order-17")
}

func TestPayingAgainNeedsASecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		p := propose(w)
		p.As("Ann").Press("Approve").Has("your own proposal")
		w.Trail.Before = func(audit.Entry) error { return consoletest.ErrDown }
		p.Press("Approve").Has("the server is down")
		w.Trail.Before = nil
		w.WantState(store.StateUnknown, "order-17")
		p.Press("Approve").Has("Done").Click("Decisions").Has("Decided", "bob", "proposed by ann: not listed")
		w.WantState(store.StateRetryable, "order-17")
	}, secondPerson)
}

func TestAnOutdatedProposalCannotBeApproved(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		for _, outdate := range []func(consoletest.Page){
			func(p consoletest.Page) { p.Press("Reject").Has("Rejected a proposal") },
			func(consoletest.Page) { pass(61 * time.Minute) },
			func(consoletest.Page) { propose(w) },
			func(consoletest.Page) { w.Edit("order-17", func(*store.Record) {}) },
		} {
			p := propose(w)
			outdate(p)
			p.Press("Approve")
			w.WantState(store.StateUnknown, "order-17")
		}
	}, secondPerson)
}

func TestFailingFirstDoesNotAvoidTheSecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("order-17")
		w.Open(operation("order-17")).Click(neverRun).Press("Propose", "reason=closed").
			As("bob").Click("order-17").Press("Approve").Click("order-17").Click("Somebody will send it again").
			Press("Propose", "reason=retry").Has("Say who sends").Press("Propose", "resend=me").Has("Proposed")
		previewRedrive(w).Press("Propose", "reason=retry").Has("Proposed")
		wantSent(t, w, "[]")
		w.WantState(store.StateFailed, "order-17")
	}, secondPerson)
}
