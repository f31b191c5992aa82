package modelcheck_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// TestGuarantees tries every interleaving within the bounds, for each recovery of docs/guarantees.md.
// `make exhaustive` does it with larger ones.
func TestGuarantees(t *testing.T) {
	t.Parallel()
	rows := table()
	lines, states, began := make([]string, len(rows)), make([]int, len(rows)), time.Now()
	t.Cleanup(func() { // when all of them are done
		total := 0
		for _, n := range states {
			total += n
		}
		basetest.AddSummaryTable(t, fmt.Sprintf("%s\n%11d  states in all, in %v\n",
			strings.Join(lines, "\n"), total, time.Since(began).Round(time.Second)))
	})
	for i, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			for _, w := range withOtherHandlers(bounds(r)) {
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

func (r row) check(t *testing.T, w modelcheck.Scenario) int {
	t.Helper()
	found := modelcheck.Search(w, modelcheck.ApplyProductionRules, r.breaks)
	if extra := found.AllViolations() &^ (r.breaks | r.beside); extra != 0 {
		story, _ := modelcheck.Counterexample(w, modelcheck.ApplyProductionRules, extra)
		t.Errorf("broken: %v\n%s", extra, story)
	}
	if missing := r.breaks &^ found.AllViolations(); missing != 0 {
		t.Errorf("not broken, though it is not promised: %v. Then promise it", missing)
	}
	return found.States
}

// A Void that follows a Void keeps the generation. The first reconciler and the owner may both be paused meanwhile.
func TestVoidAfterVoidHolds(t *testing.T) {
	t.Parallel()
	r := row{mode: store.RerunUnlessStarted, providerKind: modelcheck.VoidsKeys, pause: modelcheck.AnyPause}
	r.check(t, r.scenario(modelcheck.Scenario{
		Workers: 2, Deliveries: 1, Attempts: 2, BadRequests: 1, Reconcilers: 2, Reconciliations: 3,
	}))
}

// In the other searches, a second crash uses up the attempts. Here it is followed by a backoff, during which both
// owners may still report.
func TestBackoffAfterRepeatedCrashHolds(t *testing.T) {
	t.Parallel()
	for _, r := range table() {
		if r.breaks != 0 || r.mode == store.NoRerun {
			continue
		}
		w := r.scenario(modelcheck.Scenario{
			Workers: 2, Deliveries: 2, Attempts: 3, Crashes: 2, Reconcilers: 1, Reconciliations: 1,
		})
		w.OneStep = true
		if !basetest.Race && !testing.Short() {
			w.LostCalls = 1
		}
		t.Logf("%s: %d states", r.name, r.check(t, w))
	}
}

// The other searches allow one decision. Here an operator can terminate an operation, and then retry or resolve it.
func TestEndsHoldAcrossTwoDecisions(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, r := range table() {
		for _, w := range r.smallPayout() {
			w.OperatorActions = 2
			t.Logf("%s: %d states", r.name, r.check(t, w))
		}
	}
}

// A row is a recovery with one kind of provider. Where docs/guarantees.md promises nothing, the row names an invariant
// that must be seen broken.
type row struct {
	name         string
	mode         store.RecoveryMode
	providerKind modelcheck.ProviderKind
	pause        modelcheck.MaxWorkerPause
	with         func(*modelcheck.Scenario)
	breaks       modelcheck.Invariant // each of these, and no others
	beside       modelcheck.Invariant // is not looked at
}

func (r row) scenario(w modelcheck.Scenario) modelcheck.Scenario {
	w.Mode, w.Provider, w.Pause = r.mode, r.providerKind, r.pause
	if r.with != nil {
		r.with(&w)
	}
	return w
}

// withOperators is scenario for a search in which operators decide, or the window ends.
func (r row) withOperators(w modelcheck.Scenario) modelcheck.Scenario {
	w = r.scenario(w)
	w.Clock = 0                                   // nothing is promised of a window's end by a clock that is wrong
	w.Pause = min(w.Pause, modelcheck.ShortPause) // an operator knows no more than a reconciler that looks up
	return w
}

func table() []row {
	twice := modelcheck.EffectAtMostOnce | modelcheck.NoFalseNothing
	rows := []row{
		{name: "rerun, plain: at least once", mode: store.Rerun, providerKind: modelcheck.IgnoresKeys, breaks: twice},
		{name: "rerun, voids: at least once", mode: store.Rerun, providerKind: modelcheck.VoidsKeys, breaks: twice},
		{name: "rerun, plain: all else", mode: store.Rerun, providerKind: modelcheck.IgnoresKeys, beside: twice},
		{name: "rerun, recognizes", mode: store.Rerun, providerKind: modelcheck.HonorsKeys, pause: modelcheck.AnyPause},
		{name: "rerun, forgets", mode: store.Rerun, providerKind: modelcheck.ForgetsKeys, pause: modelcheck.ShortPause},
		{
			name: "rerun, forgets, a pause of any length", mode: store.Rerun,
			providerKind: modelcheck.ForgetsKeys, pause: modelcheck.AnyPause, breaks: twice,
		},
		{
			name: "rerun, transaction", mode: store.Rerun, providerKind: modelcheck.Transaction,
			pause: modelcheck.AnyPause,
		},
	}
	own := len(rows)
	for _, mode := range []store.RecoveryMode{store.RerunUnlessStarted, store.NoRerun} {
		rows = append(rows, []row{
			{
				name: "plain, nobody resolves: at most once, with any clock",
				mode: mode, providerKind: modelcheck.IgnoresKeys, pause: modelcheck.AnyPause,
				with: func(w *modelcheck.Scenario) {
					w.Reconcilers, w.Reconciliations, w.OperatorActions, w.Clock = 0, 0, 0, 1
				}, beside: modelcheck.OneLeaseHolder,
			}, // the late one's StartStep is rejected,
			{
				name: "plain, looks up, timing holds", mode: mode, providerKind: modelcheck.IgnoresKeys,
				pause: modelcheck.ShortPause,
			},
			{
				name: "plain, looks up, a pause of any length", mode: mode,
				providerKind: modelcheck.IgnoresKeys, pause: modelcheck.AnyPause, breaks: twice,
			},
			{name: "recognises", mode: mode, providerKind: modelcheck.HonorsKeys, pause: modelcheck.AnyPause},
			{
				name: "forgets, timing holds", mode: mode, providerKind: modelcheck.ForgetsKeys,
				pause: modelcheck.ShortPause,
			},
			{
				name: "forgets, a pause of any length", mode: mode,
				providerKind: modelcheck.ForgetsKeys, pause: modelcheck.AnyPause, breaks: twice,
			},
			{name: "voids", mode: mode, providerKind: modelcheck.VoidsKeys, pause: modelcheck.AnyPause},
		}...)
	}
	for i := range rows[own:] {
		rows[own+i].name = fmt.Sprintf("%s, %s", rows[own+i].mode, rows[own+i].name)
	}
	return rows
}

// small is what go test tries: two workers with two deliveries each, and one of each fault.
func small(mode store.RecoveryMode, p modelcheck.ProviderKind) modelcheck.Scenario {
	return modelcheck.Scenario{
		Mode: mode, Provider: p, Workers: 2, Deliveries: 2, Attempts: 2,
		Crashes: 1, LostCalls: 1, BadRequests: 1, Reconcilers: 1, Reconciliations: 1,
	}
}

// faults are the budgets of a scenario, without its workers.
type faults = modelcheck.Scenario

// payout is a scenario whose handler has two steps and a compensation.
func payout(workers, deliveries uint8, w faults) modelcheck.Scenario {
	w.Payout, w.Workers, w.Deliveries, w.Attempts, w.Reconcilers = true, workers, deliveries, 2, w.Reconciliations
	return w
}
