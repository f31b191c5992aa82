package storetest

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/claimonce/claimonce/store"
)

// cell is a key's state in the model: the stored revision, or "" if there is none, and its expiry.
type cell struct {
	revision string
	expires  int64 // Unix seconds, 0: never
}

// call is a Load, or a Swap of next.
type call struct {
	swap       bool
	expect     store.Expect
	next       cell
	start, end int64 // in ticks
}

// answer is how a call ended.
type answer struct {
	kind     kind
	revision string // returned by the store
}

type kind uint8

const (
	loaded        kind = iota // Load returned the stored record
	swapped                   // success
	refused                   // a conflict that returned the stored record
	refusedUnseen             // a conflict whose record was read afterwards
	nobodyKnows               // any other error: the write may or may not be stored, now or later
)

// model is a register that uses Expect's own test. A swap with an unknown outcome is stored if its condition holds. One
// that was never stored needs no special case: it has no end, so it can be ordered after everything else.
//
// Each of tries may be stored at any time during its call. The model follows all of them at once: as calls of their
// own, each would double the search.
func model(tries []call) porcupine.Model {
	m := porcupine.NondeterministicModel{
		Init: func() []any { return []any{moment{}} },
		Step: func(state, input, output any) (next []any) {
			from, _ := state.(moment)
			in, _ := input.(call)
			out, _ := output.(answer)
			for _, at := range from.afterTries(tries, in.end) {
				if ok, after := step(at.cell, in, out); ok {
					next = append(next, moment{after, max(at.tick, in.start)})
				}
			}
			return next
		},
		DescribeOperation: describe,
	}
	return m.ToModel()
}

// A moment is a key's state, and the earliest tick at which it can have been reached.
type moment struct {
	cell
	tick int64
}

// afterTries returns m and every moment to which tries can lead from it, up to the tick last.
func (m moment) afterTries(tries []call, last int64) []moment {
	if m.tick > last {
		return nil
	}
	all := []moment{m}
	for i := 0; i < len(all); i++ {
		for _, try := range tries {
			if at := all[i]; at.tick <= try.end && try.start <= last && met(try.expect, at.cell) {
				if next := (moment{try.next, max(at.tick, try.start)}); !slices.Contains(all, next) {
					all = append(all, next)
				}
			}
		}
	}
	return all
}

// step returns a key's state after a call. ok is false if the answer is impossible.
func step(s cell, in call, out answer) (ok bool, after cell) {
	met := in.swap && met(in.expect, s)
	switch out.kind {
	case loaded:
		return out.revision == s.revision, s
	case swapped:
		return met, in.next
	case refused:
		if met && out.revision == in.next.revision { // the store retried, and the first try was stored
			return true, in.next
		}
		return !met && out.revision == s.revision, s
	case refusedUnseen:
		return !met, s
	case nobodyKnows:
		if met {
			return true, in.next
		}
		return true, s
	}
	return false, s
}

func met(e store.Expect, s cell) bool {
	if revision, ok := e.Revision(); ok {
		return s.revision == revision
	}
	return s.revision == "" || s.expires != 0 && s.expires <= e.ExpiredBy()
}

func describe(input, output any) string {
	in, _ := input.(call)
	out, _ := output.(answer)
	if !in.swap {
		return "load: " + brief(out.revision)
	}
	what := fmt.Sprintf("swap to %s expecting %s: ", brief(in.next.revision), expectation(in.expect))
	switch out.kind {
	case swapped, loaded:
		return what + "done"
	case refused:
		return what + "refused, stored is " + brief(out.revision)
	case refusedUnseen:
		return what + "refused"
	case nobodyKnows:
	}
	return what + "unknown whether it landed"
}

// brief shortens a revision for the visualisation.
func brief(revision string) string {
	if revision == "" {
		return "nothing"
	}
	return revision[:min(len(revision), 6)]
}

// closeSeen closes calls with an unknown outcome: a write that another call saw was stored by then. Each call left
// open can double the search.
func (h *history) closeSeen(ops []porcupine.Operation) (open int) {
	for i, op := range ops {
		c, isCall := op.Input.(call)
		a, isAnswer := op.Output.(answer)
		if first, ok := h.seen[c.next.revision]; ok && isCall && isAnswer && a.kind == nobodyKnows {
			c.end = first
			ops[i] = c.answered(op.ClientId, answer{kind: swapped, revision: c.next.revision})
		} else if isAnswer && a.kind == nobodyKnows {
			open++
		}
	}
	return open
}

// decide looks for an order of the calls that explains all answers.
func (h *history) decide(key store.Key) {
	const patience, maxOpen = 20 * time.Second, 14
	m := model(h.tries(h.calls[key])) // before closeSeen, which shortens calls that may still be retried
	if open := h.closeSeen(h.calls[key]); open > maxOpen {
		h.p.errorf("%d of %d calls have an unknown outcome, "+
			"which is too many to check linearizability; one error is: %v",
			open, len(h.calls[key]), h.failure)
		return
	}
	if h.p.rig.Repeats { // The tries already cover the open calls.
		h.calls[key] = slices.DeleteFunc(h.calls[key], func(op porcupine.Operation) bool {
			return op.Output == answer{kind: nobodyKnows}
		})
	}
	result, info := porcupine.CheckOperationsVerbose(m, h.calls[key], patience)
	switch result {
	case porcupine.Ok:
	case porcupine.Unknown:
		h.p.errorf("a history of %d calls could not be decided within %v", len(h.calls[key]), patience)
	case porcupine.Illegal:
		path := filepath.Join(cmp.Or(h.p.rig.artifacts, os.TempDir()), "storetest-history-"+rand.Text()[:8]+".html")
		picture := "see the diagram in " + path
		if err := porcupine.VisualizePath(m, info, path); err != nil {
			picture = fmt.Sprintf("cannot draw its diagram: %v", err)
		}
		h.p.errorf("a history of %d calls is not linearizable; %s", len(h.calls[key]), picture)
	}
}

// tries returns the swaps of which a retrying store may have stored an unanswered attempt.
func (h *history) tries(ops []porcupine.Operation) (tries []call) {
	for _, op := range ops {
		c, _ := op.Input.(call)
		a, _ := op.Output.(answer)
		_, shown := h.seen[c.next.revision]
		// A record that never expires must be seen before it can be replaced.
		neverStored := (a.kind == refused || a.kind == refusedUnseen) && !shown && c.next.expires == 0
		if h.p.rig.Repeats && c.swap && !neverStored {
			tries = append(tries, c)
		}
	}
	return tries
}
