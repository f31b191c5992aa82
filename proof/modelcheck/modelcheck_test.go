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
			for _, w := range bounds(r) {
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
