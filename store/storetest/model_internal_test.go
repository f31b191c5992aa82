package storetest

import (
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/claimonce/claimonce/dedupe"
)

type calls = []porcupine.Operation

func swapCall(start, end int64, expect dedupe.Expect, revision string, a answer) porcupine.Operation {
	return call{swap: true, expect: expect, next: cell{revision: revision}, start: start, end: end}.answered(0, a)
}

func loadCall(start, end int64, revision string) porcupine.Operation {
	return call{start: start, end: end}.answered(0, answer{loaded, revision})
}

func TestATryIsStoredOnlyDuringItsCallAndUnderItsCondition(t *testing.T) {
	t.Parallel()
	absent, at, done := dedupe.AbsentAt(noon()), dedupe.AtRevision, answer{kind: swapped}
	first := swapCall(1, 2, absent, "a", done)
	retried := swapCall(10, 20, at("a"), "b", answer{refused, "c"})
	replaced := swapCall(12, 13, at("b"), "c", done)
	for name, c := range map[string]struct {
		history calls
		legal   bool
	}{
		"stored, replaced, refused": {calls{first, retried, replaced}, true},
		"seen before its call":      {calls{first, loadCall(3, 4, "b"), retried, replaced}, false},
		"against its condition":     {calls{retried, replaced}, false},
		"seen after its successor":  {calls{first, retried, replaced, loadCall(14, 15, "b")}, false},
		"stored after its call": {calls{
			first, swapCall(3, 4, at("b"), "late", answer{refused, "a"}), swapCall(5, 6, at("a"), "b", done),
			loadCall(7, 8, "late"),
		}, false},
		"its successor seen before its call": {
			calls{first, retried, swapCall(3, 30, at("b"), "c", done), loadCall(4, 5, "c")}, false,
		},
	} {
		if got := porcupine.CheckOperations(model(c.history, true), c.history); got != c.legal {
			t.Errorf("%s: linearizable is %v, want %v", name, got, c.legal)
		}
		if porcupine.CheckOperations(model(c.history, false), c.history) {
			t.Errorf("%s: linearizable although the store does not repeat calls", name)
		}
	}
}
