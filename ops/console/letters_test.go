package console_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func look(w *world) consoletest.Page { return w.Open("letters").Press("Look at up to 50") }

func fail(w *world) consoletest.Page {
	return w.Open(operation("order-17")).Click(neverRun).
		Press("Mark as failed", "reason=account closed")
}

// Rules 5 and 7.
func TestARedriveSendsOnlySafeUnchangedLetters(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("order-17", "a", "changed", "b")
		p := look(w).Has("order-17", "It must stay").Lacks("IBAN").Press("Preview the redrive")
		w.Unknown("changed")
		p.Press("Do all 3", "reason=fixed", "count=3").Has("2 done, 1 skipped")
		p.Press("Do all 3", "reason=fixed", "count=3").Has("were redriven or handed back")
		consoletest.Equal(t, "redriven", fmt.Sprint(w.Queue.Sent), "[a b]")
	})
}

func TestARedriveStopsAtAnErrorAndKeepsTheLetters(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("a", "b")
		w.Queue.SendErr = consoletest.ErrDown
		p := look(w).Press("Preview the redrive").Press("Do all 2", "reason=fixed", "count=2").Has("1 error", "1 left")
		w.Queue.SendErr = nil
		p.Click("Dead letters").Press("Preview the redrive").Press("Do all 2", "reason=fixed", "count=2").Has("2 done")
		consoletest.Equal(t, "closes", w.Queue.Closes.Load(), 1)
	})
}

func TestRedrivingAFailureNeedsTheRightToDecide(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		fail(w)
		w.Queue.Add("order-17")
		p := look(w).Press("Preview the redrive").Has("new provider keys")
		forged := w.Tab("bob", console.See|console.Redrive)
		forged.Body = p.Body
		forged.Press("Redrive", "reason=reopened").Has("Skipped")
		w.WantState(store.StateFailed, "order-17")
		p.Press("Redrive", "reason=reopened").Has("Done")
		w.WantState(store.StateRetryable, "order-17")
	})
}

func TestHeldLettersAreHandedBack(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		look(w).Has("No dead letter arrived for “refund”")
		w.Queue.Add("a")
		for _, end := range []func(consoletest.Page){
			func(p consoletest.Page) { p.Press("Stop looking") },
			func(consoletest.Page) { pass(15 * time.Minute) },
			func(consoletest.Page) { consoletest.Must(t, w.Console.Close(t.Context())) },
		} {
			p := look(w).Press("Look again").Has("15 min")
			end(p)
			consoletest.Equal(t, "closes", w.Queue.Closes.Load(), w.Queue.Opens.Load())
			p.Press("Preview the redrive").Has("That did not work")
		}
	})
}

func TestManyPeopleRedriveALetterOnce(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("a", "order-17")
		preview := look(w).Press("Preview the redrive")
		var people sync.WaitGroup
		for _, page := range []string{"", "letters", "decisions", "search?q=order", operation("order-17")} {
			people.Go(func() { preview.Press("Redrive", "reason=fixed") })
			people.Go(func() { w.Open(page).Reads() })
		}
		people.Wait()
		consoletest.Equal(t, "redriven", fmt.Sprint(w.Queue.Sent), "[a]")
	})
}

func TestAnUnreadableRecordHoldsBackOnlyItsOwnLetter(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*store.Record){
		"newer version":      func(r *store.Record) { r.Schema = store.SchemaVersion + 1 },
		"has no fingerprint": func(r *store.Record) { r.State, r.Fingerprint = store.StateFailed, "" },
	} {
		t.Run(want, func(t *testing.T) {
			scene(t, func(t *testing.T, w *world) {
				w.Edit("order-17", change)
				w.Queue.Add("a", "order-17", "b")
				look(w).Has("order-17", "It must stay", want).Lacks("Select order-17").
					Press("Preview the redrive").Press("Do all 2", "reason=fixed", "count=2")
				consoletest.Equal(t, "redriven", fmt.Sprint(w.Queue.Sent), "[a b]")
			})
		})
	}
}

func TestAnOutageEndsALookButDamageDoesNot(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("a")
		w.Store.LoadErr = consoletest.ErrDown
		look(w).Has("That did not work").Lacks("It must stay")
		w.Store.LoadErr = store.ErrDamaged
		look(w).Has("It must stay", "is damaged").Lacks("Select a")
	})
}

func TestAnOldLetterIsRefusedOnlyWithoutARecord(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		add := func(id string) {
			identity := letterid.Of(consoletest.Key(id), w.Record(id).Owner)
			identity.RunBy = time.Now().Add(-time.Hour)
			w.Queue.AddMessage(memory.Message{Identity: identity.String(), Body: []byte(id)})
		}
		w.Run("kept", dedupe.NotCommitted(consoletest.ErrDown))
		w.Edit("kept", func(r *store.Record) { r.CreatedAt = r.CreatedAt.Add(-2 * time.Hour) })
		add("kept")
		look(w).Lacks("older than the window").Press("Preview the redrive").Press("Redrive", "reason=fixed").Has("Done")
		consoletest.Equal(t, "redriven", fmt.Sprint(w.Queue.Sent), "[kept]")
		add("gone")
		look(w).Has("older than the window")
	})
}
