package storetest

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/claimonce/claimonce/dedupe"
)

// resolve closes calls with an unknown outcome: a write that another call saw was stored by then. Each call left open
// can double the search.
func (h *history) resolve(ops []porcupine.Operation) (open int) {
	for i, op := range ops {
		c, isCall := op.Input.(call)
		a, isAnswer := op.Output.(answer)
		if first, ok := h.seen[c.next.revision]; ok && isCall && isAnswer && a.kind == nobodyKnows {
			ops[i].Output, ops[i].Return = answer{kind: swapped, revision: c.next.revision}, first
		} else if isAnswer && a.kind == nobodyKnows {
			open++
		}
	}
	return open
}

// decide looks for an order of the calls that explains all answers.
func (h *history) decide(key dedupe.Key) {
	const patience, bearable = 20 * time.Second, 14
	var repeated, third []porcupine.Operation
	if h.p.rig.Repeats {
		repeated, third = h.earlier(h.calls[key]), thirdTries(h.calls[key])
	}
	if open := h.resolve(h.calls[key]); open > bearable {
		h.p.errorf("%d of %d calls have an unknown outcome, "+
			"which is too many to check linearizability; one error is: %v",
			open, len(h.calls[key]), h.failure)
		return
	}
	result, info := porcupine.CheckOperationsVerbose(model(), append(h.calls[key], repeated...), patience)
	if result == porcupine.Illegal && len(third) > 0 { // They are rare and widen the search, so they come last.
		result, info = porcupine.CheckOperationsVerbose(model(), slices.Concat(h.calls[key], repeated, third), patience)
	}
	switch result {
	case porcupine.Ok:
	case porcupine.Unknown:
		h.p.errorf("a history of %d calls could not be decided within %v", len(h.calls[key]), patience)
	case porcupine.Illegal:
		path := filepath.Join(h.p.rig.artifacts(), "storetest-history-"+rand.Text()[:8]+".html")
		picture := "see the diagram in " + path
		if err := porcupine.VisualizePath(model(), info, path); err != nil {
			picture = fmt.Sprintf("cannot draw its diagram: %v", err)
		}
		h.p.errorf("a history of %d calls is not linearizable; %s", len(h.calls[key]), picture)
	}
}

// earlier returns the observable first attempts of retried calls. Both attempts may have been stored, if the record
// that replaced the first one expired.
func (h *history) earlier(ops []porcupine.Operation) (tries []porcupine.Operation) {
	for _, op := range ops {
		c, isCall := op.Input.(call)
		a, isAnswer := op.Output.(answer)
		if !isCall || !isAnswer || !c.swap {
			continue
		}
		first, shown := h.seen[c.next.revision]
		refusal := a.kind == refusedUnseen || a.kind == refused && a.revision != c.next.revision
		switch {
		case refusal && shown: // the write was stored
			op.Output, op.Return = answer{kind: swapped, revision: c.next.revision}, min(op.Return, first)
		case refusal && c.next.expires == 0: // a record that never expires must be seen before it can be replaced
			continue
		default:
			op.Output = answer{kind: nobodyKnows}
		}
		tries = append(tries, op)
	}
	return tries
}

// thirdTries returns one more try for each swap that expects absence: a store may follow a batch with a retried put.
// Like every try, it is stored only during its call and only if its condition holds.
func thirdTries(ops []porcupine.Operation) (tries []porcupine.Operation) {
	for _, op := range ops {
		c, _ := op.Input.(call)
		if _, byRevision := c.expect.Revision(); c.swap && !byRevision {
			op.Output = answer{kind: nobodyKnows}
			tries = append(tries, op)
		}
	}
	return tries
}
