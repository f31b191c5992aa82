package modelcheck_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

// TestGuarantees tries every interleaving within the bounds, for each line of docs/guarantees.md. `make proof` does it
// with larger ones.
func TestGuarantees(t *testing.T) {
	t.Parallel()
	rows := table()
	lines, states, began := make([]string, len(rows)), make([]int, len(rows)), time.Now()
	t.Cleanup(func() { // when all of them are done
		total := 0
		for _, n := range states {
			total += n
		}
		basetest.ProofTable(t, fmt.Sprintf("%s\n%11d  states in all, in %v\n",
			strings.Join(lines, "\n"), total, time.Since(began).Round(time.Second)))
	})
	for i, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			for _, w := range withOneStep(bounds(r)) {
				states[i] += r.check(t, w)
			}
			verdict := r.verdict()
			if t.Failed() {
				verdict = "FAILED"
			}
			lines[i] = fmt.Sprintf("%11d  %s: %s", states[i], r.name, verdict)
		})
	}
}

func (r row) verdict() string {
	if r.breaks != 0 {
		return "not promised; seen broken: " + r.breaks.String()
	}
	return "holds"
}

func (r row) check(t *testing.T, w modelcheck.World) int {
	t.Helper()
	found := modelcheck.Search(w, modelcheck.Real, r.breaks)
	if extra := found.All() &^ (r.breaks | r.beside); extra != 0 {
		story, _ := modelcheck.Story(w, modelcheck.Real, extra)
		t.Errorf("broken: %v\n%s", extra, story)
	}
	if missing := r.breaks &^ found.All(); missing != 0 {
		t.Errorf("not broken, though it is not promised: %v. Then promise it", missing)
	}
	return found.States
}

// A Void that follows a Void keeps the generation. The first reconciler and the owner may both be paused meanwhile.
func TestVoidAfterVoidHolds(t *testing.T) {
	t.Parallel()
	r := row{mode: store.RerunUnlessBegun, psp: modelcheck.Voids, pause: modelcheck.Any}
	r.check(t, r.world(modelcheck.World{
		Workers: 2, Deliveries: 1, Attempts: 2, BadRequests: 1, Reconcilers: 2, Takes: 3,
	}))
}

// The other searches allow one decision. Here an operator can terminate an operation, and then retry or resolve it.
func TestEndsHoldAcrossTwoDecisions(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, r := range table() {
		for _, w := range r.smallPayout() {
			w.People = 2
			t.Logf("%s: %d states", r.name, r.check(t, w))
		}
	}
}

// A row is a line of docs/guarantees.md, "By mode and provider": what holds, and where it says not, a promise that must
// be seen broken.
type row struct {
	name   string
	mode   store.Mode
	psp    modelcheck.Provider
	pause  modelcheck.Pause
	with   func(*modelcheck.World)
	breaks modelcheck.Promise // each of these, and no others
	beside modelcheck.Promise // is not looked at
}

func (r row) world(w modelcheck.World) modelcheck.World {
	w.Mode, w.Provider, w.Pause = r.mode, r.psp, r.pause
	if r.with != nil {
		r.with(&w)
	}
	return w
}

// withPeople is world for a search in which people decide, or the window ends.
func (r row) withPeople(w modelcheck.World) modelcheck.World {
	w = r.world(w)
	w.Clock = 0                              // nothing is promised of a window's end by a clock that is wrong
	w.Pause = min(w.Pause, modelcheck.Short) // a person knows no more than a reconciler that looks up
	return w
}

func table() []row {
	twice := modelcheck.Once | modelcheck.NoFalseNothing
	rows := []row{
		{name: "rerun, plain: at least once", mode: store.Rerun, psp: modelcheck.Plain, breaks: twice},
		{name: "rerun, voids: at least once", mode: store.Rerun, psp: modelcheck.Voids, breaks: twice},
		{name: "rerun, plain: all else", mode: store.Rerun, psp: modelcheck.Plain, beside: twice},
		{name: "rerun, recognises", mode: store.Rerun, psp: modelcheck.Recognises, pause: modelcheck.Any},
		{name: "rerun, forgets", mode: store.Rerun, psp: modelcheck.Forgets, pause: modelcheck.Short},
		{
			name: "rerun, forgets, a pause of any length", mode: store.Rerun,
			psp: modelcheck.Forgets, pause: modelcheck.Any, breaks: twice,
		},
		{name: "rerun, transaction", mode: store.Rerun, psp: modelcheck.Transaction, pause: modelcheck.Any},
	}
	own := len(rows)
	for _, mode := range []store.Mode{store.RerunUnlessBegun, store.NoRerun} {
		rows = append(rows, []row{
			{
				name: "plain, nobody answers: at most once, with any clock",
				mode: mode, psp: modelcheck.Plain, pause: modelcheck.Any,
				with: func(w *modelcheck.World) {
					w.Reconcilers, w.Takes, w.People, w.Clock = 0, 0, 0, 1
				}, beside: modelcheck.OneRuns,
			}, // the late one's Begin is refused,
			{name: "plain, looks up, timing holds", mode: mode, psp: modelcheck.Plain, pause: modelcheck.Short},
			{
				name: "plain, looks up, a pause of any length", mode: mode,
				psp: modelcheck.Plain, pause: modelcheck.Any, breaks: twice,
			},
			{name: "recognises", mode: mode, psp: modelcheck.Recognises, pause: modelcheck.Any},
			{name: "forgets, timing holds", mode: mode, psp: modelcheck.Forgets, pause: modelcheck.Short},
			{
				name: "forgets, a pause of any length", mode: mode,
				psp: modelcheck.Forgets, pause: modelcheck.Any, breaks: twice,
			},
			{name: "voids", mode: mode, psp: modelcheck.Voids, pause: modelcheck.Any},
		}...)
	}
	for i := range rows[own:] {
		rows[own+i].name = fmt.Sprintf("%s, %s", rows[own+i].mode, rows[own+i].name)
	}
	return rows
}

// small is what go test tries: two workers with two deliveries each, and one of each fault.
func small(mode store.Mode, p modelcheck.Provider) modelcheck.World {
	return modelcheck.World{
		Mode: mode, Provider: p, Workers: 2, Deliveries: 2, Attempts: 2,
		Crashes: 1, LostCalls: 1, BadRequests: 1, Reconcilers: 1, Takes: 1,
	}
}

// faults are the budgets of a world, without its workers.
type faults = modelcheck.World

// payout is a world whose handler has two steps and a compensation.
func payout(workers, deliveries uint8, w faults) modelcheck.World {
	w.Payout, w.Workers, w.Deliveries, w.Attempts, w.Reconcilers = true, workers, deliveries, 2, w.Takes
	return w
}
