package console_test

import (
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// The choices for a refund that [consoletest.World.Unknown] has stored.
const (
	runAgain = "The step “pay-back” had no effect and should run again"
	neverRun = "The step “pay-back” had no effect and must never run"
	allDone  = consoletest.AllDone

	stillOwed = "It is still owed, and nothing has replaced it" // once it is terminated
)

func TestTheChoicesAreThoseOfPackageOperator(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		p := w.Open(operation("order-17"))
		for _, choice := range (&admin.Client{Ledger: w.Config.Client.Ledger}).Advise(w.Record("order-17")).Choices {
			plan, err := w.Config.Client.Plan(w.Record("order-17"), operator.Decision{Verb: operator.Verb(choice.Verb)})
			consoletest.Must(t, err)
			p.Click(choice.When).Has(plan.Then, plan.Warning)
		}
		p.Click(allDone).Press("Resolve", "reason=paid")
		form := fullForm(w)
		form.Set("resend", "me")
		form.Set("verified", "yes")
		for _, verb := range []string{"allow-retry", "terminate", "no-such-verb"} {
			form.Set("verb", verb)
			p.Send("POST", "decide", form).Has("does not allow this")
		}
		w.WantState(store.StateCompleted, "order-17")
	})
}

func TestTheStoryHasAttemptsAndPeople(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		pass(time.Minute)
		w.Open(operation("order-17")).Has(`class="story"`, "claimed it", "pay-back”: in doubt", "became unknown").
			Click(runAgain).Press("Allow retry", "reason=not listed", "name=eve")
		pass(time.Minute)
		w.Run("order-17", nil)
		w.Open(operation("order-17")).Lacks("no outcome is recorded").Has("https://logs.example/order-17",
			"Attempt 1", "became unknown", ">ann<", "retryable", "not listed", "Attempt 2", "It completed")
		pass(48 * time.Hour)
		w.Open("decisions").Has("No decisions").Get("?days=7").Has("not listed")
	}, func(c *console.Config) {
		c.Links = func(r store.Record) []console.Link {
			return []console.Link{{Text: "Logs", URL: "https://logs.example/" + r.Key.ID}}
		}
	})
}

func TestADecisionNeedsAReasonAndAnAuditEntry(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		p := w.Open(operation("order-17")).Click(allDone).
			Press("Resolve", "reason= ").Has("Give a reason")
		w.Trail.Before = func(audit.Entry) error { return consoletest.ErrDown }
		p.Press("Resolve", "reason=paid").Has("Error", "the server is down")
		wantUntouched(t, w)

		w.Trail.Before = func(e audit.Entry) error {
			if e.Outcome == admin.OutcomeIntended {
				return nil
			}
			return consoletest.ErrDown
		}
		p.Press("Resolve", "reason=paid").Has("Done, but not fully audited").
			Click("Decisions").Has("no outcome is recorded")
	})
}

// Rule 5. The record is unknown again, but the provider's answer was about an earlier attempt.
func TestAChangedRecordIsNotDecided(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		seen := w.Open(operation("order-17"))
		preview := seen.Click(runAgain)
		w.Edit("order-17", func(r *store.Record) { r.Retry.Attempt++ })
		seen.Click(runAgain).Has("changed since you saw it").Lacks("Allow retry")
		preview.Press("Allow retry", "reason=not listed").Has("changed since you saw it")
		wantUntouched(t, w)
	})
}

func TestOfTwoPeopleOneWritesAndTheOtherSeesWho(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		ann := w.Open(operation("order-17")).Click(allDone)
		w.Console, _ = console.New(w.Config)
		bob := w.Open(operation("order-17")).As("bob").Click(runAgain)
		// Ann decides after Bob's console has checked the revision, just before it writes.
		w.Trail.Before = func(audit.Entry) error {
			w.Trail.Before = nil
			ann.Press("Resolve", "reason=re_91").Has("Done")
			return nil
		}
		bob.Press("Allow retry", "reason=not listed").Has("Skipped", "completed", "ann decided", "re_91")
		consoletest.Equal(t, "writes", w.Store.Writes.Load(), 1)
	})
}

func TestManyPeopleAtOneConsoleCauseOneWrite(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		preview := w.Open(operation("order-17")).Click(allDone)
		var people sync.WaitGroup
		var told atomic.Int64
		for range 8 {
			people.Go(func() {
				if strings.Contains(preview.Press("Resolve", "reason=paid").Body, "ann decided") {
					told.Add(1)
				}
			})
		}
		people.Wait()
		consoletest.Equal(t, "writes", w.Store.Writes.Load(), 1)
		consoletest.Equal(t, "people told who was faster", told.Load(), 7)
	})
}

// Rules 5 and 6.
func TestABulkDecisionTouchesOnlyTheRowsThatWereSeen(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		pass(time.Second)
		w.Unknown("a", "b", "changed")
		p := w.Open("").Press(allDone)
		w.Unknown("late")
		p = p.Press("Do the first one, then ask again", "reason=listed").Has("1 done", "3 left")
		w.WantState(store.StateUnknown, "a", "b", "changed")
		p = p.Press("Preview the rest").Press("Do all 3", "count=4").Has("type the number")
		w.Edit("changed", func(*store.Record) {})
		p = p.Press("Do all 3", "count=3")
		w.Tab("bob", console.See).Get(p.URL.String()).Has("2 done, 1 skipped", "listed")
		for _, n := range []int{0, 101} {
			form := url.Values{"verb": {"resolve"}, "reason": {"all"}, "all": {"yes"}, "item": make([]string, n)}
			p.Send("POST", "decide", form).Has("between 1 and 100")
		}
		w.WantState(store.StateCompleted, "order-17", "a", "b")
		w.WantState(store.StateUnknown, "changed", "late")
	})
}

// Rule 12.
func TestAwkwardKeysCanBeOpenedAndDecided(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		long := strings.Repeat("k", 1024)
		for _, id := range []string{"a/b", "a%2Fb", "a#b", "0:1:ab", " a b ", "..", "a+b&c=?", `"><img>`, long} {
			w.Edit("order-17", func(r *store.Record) { r.Key.ID = id })
			p := w.Open("").Click(id)
			consoletest.Equal(t, "path", p.URL.Path, "/operation")
			consoletest.Equal(t, "injected markup", strings.Contains(p.Body, "<img>"), false)
			p.Click(allDone).Press("Resolve", "reason=paid")
			w.WantState(store.StateCompleted, id)
		}
	})
}

// A record keeps only 200 bytes of a reason.
func TestALongReasonIsAuditedWhole(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		reason := strings.Repeat("paid", 100)
		w.Open("").Press(allDone).Press("Resolve", "reason="+reason).
			Click("Decisions").Lacks("no outcome is recorded").Has(reason)
	})
}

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

func TestTerminatingFirstDoesNotAvoidTheSecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("order-17")
		w.Open(operation("order-17")).Click(neverRun).Press("Propose", "reason=closed").
			As("bob").Click("order-17").Press("Approve").Click("order-17").Click(stillOwed).
			Press("Propose", "reason=retry").Has("Say who sends").Press("Propose", "resend=me").Has("Proposed")
		look(w).Has("It must stay").Lacks("Select order-17")
		wantSent(t, w, "[]")
		w.WantState(store.StateTerminated, "order-17")
	}, secondPerson)
}

func TestTwoPeopleCanTerminateAHalfDoneOperationThatAWorkerKeepsRetrying(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", func(r *store.Record) {
			r.State, r.Attention.Reasons, r.Doubt = store.StateRetryable, 0, store.DoubtNone
			r.Retry.UnavailableSince, r.Attention.At = time.Now().Add(-5*time.Hour), time.Now().Add(-time.Hour)
			r.Steps = []store.Step{{Name: "hold", StartedAt: r.CreatedAt, State: store.StepCompleted, ProviderID: "h1"}}
		})
		retry := func() { w.Edit("order-17", func(r *store.Record) { r.Revision += "x" }) }
		p := w.Open("").Has("Retryable, refused for hours", "do nothing by hand").
			Click("order-17").Has("Refused since")
		retry()
		p = p.Click("The provider will never accept it")
		retry()
		p = p.Press("Propose", "reason=cancelled").Has("Proposed")
		retry()
		p.As("bob").Click("order-17").Press("Approve").Has("Done")
		w.WantState(store.StateTerminated, "order-17")
	}, secondPerson)
}
