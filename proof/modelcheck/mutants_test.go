package modelcheck_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

// A mutant is Step with one rule broken: what it is given, or what it answers, is changed.
type mutant struct {
	name   string
	breaks modelcheck.Promise
	mode   store.Mode
	psp    modelcheck.Provider
	with   func(*modelcheck.World) // more than small gives
	payout *faults                 // a payout with only these faults, in place of small
	before func(r *rules.Rules, rec *store.Record, ev *rules.Event, now *time.Time)
	after  func(rec store.Record, ev rules.Event, now time.Time, d *rules.Decision)
}

func (m mutant) step(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
	given := rec
	if m.before != nil {
		m.before(&r, &given, &ev, &now)
	}
	d := r.Step(&given, ev, now)
	if !d.Write {
		d.Next = &rec
	}
	if m.after != nil {
		m.after(rec, ev, now, &d)
	}
	return d
}

func (m mutant) world() modelcheck.World {
	w := small(m.mode, m.psp)
	if m.payout != nil {
		w = payout(1, 3, *m.payout)
		w.Mode, w.Provider = m.mode, m.psp
	}
	if m.with != nil {
		m.with(&w)
	}
	return w
}

// TestMutantsAreCaught breaks one rule at a time. With the real Step, a search that goes two steps further must not
// find what gives the mutant away.
func TestMutantsAreCaught(t *testing.T) {
	t.Parallel()
	all := mutants()
	t.Cleanup(func() {
		if !t.Failed() {
			basetest.ProofTable(t, fmt.Sprintf("%11d  mutants of Step, all caught\n", len(all)))
		}
	})
	for _, m := range all {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			w := m.world()
			story, steps := modelcheck.Story(w, m.step, m.breaks)
			if story == "" {
				t.Fatalf("not noticed; it should break: %v", m.breaks)
			}
			t.Logf("%s\n%s", m.name, story)
			w.Steps = steps + 2
			if both := modelcheck.Search(w, modelcheck.Real, m.breaks).All() & m.breaks; both != 0 {
				t.Errorf("the real Step breaks it too: %v", both)
			}
		})
	}
}

func is[E rules.Event](ev rules.Event) bool {
	_, ok := ev.(E)
	return ok
}
