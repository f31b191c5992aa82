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

// This file checks that a history of concurrent store calls, recorded in histories.go, is linearizable. The Porcupine
// checker searches for an order of the calls in which a simple compare-and-swap register would give the same responses.
// Time is measured in ticks of a counter that is incremented whenever a call starts or ends.

// modelKeyState is a key's state in the model: the stored revision, or "" if there is none, and its expiry.
type modelKeyState struct {
	revision string
	expires  int64 // Unix seconds, or 0 if the record never expires
}

// modelCall represents either a Load or a CompareAndSwap that writes next.
type modelCall struct {
	isSwap       bool
	precondition store.Precondition
	next         modelKeyState
	start, end   int64 // in ticks
}

// callResult is the outcome of a call.
type callResult struct {
	kind     callResultKind
	revision string // returned by the store
}

type callResultKind uint8

const (
	resultLoaded           callResultKind = iota // Load returned the stored record
	resultSwapped                                // CompareAndSwap succeeded
	resultConflict                               // a conflict that returned the stored record
	resultConflictThenRead                       // a conflict whose record was read in a second request
	resultUnknown                                // any other error: the write may or may not be stored, now or later
)

// casRegisterModel returns a model of a compare-and-swap register that follows the rules of Precondition.MetBy. It
// applies a swap with an unknown outcome if the precondition holds. If that swap was in fact never applied, no special
// case is needed: the call has no end time, so the checker can order it after everything else.
//
// tries lists the swaps that the store may have resent after a lost response. Each may take effect at any time during
// its call. The model tracks all of these possibilities together, because adding each one as a separate call would
// double the search space.
func casRegisterModel(tries []modelCall) porcupine.Model {
	m := porcupine.NondeterministicModel{
		Init: func() []any { return []any{keyStateAtTick{}} },
		Step: func(state, input, output any) (next []any) {
			from, _ := state.(keyStateAtTick)
			in, _ := input.(modelCall)
			out, _ := output.(callResult)
			for _, s := range from.reachableStates(tries, in.end) {
				if ok, after := applyCallToModel(s.modelKeyState, in, out); ok {
					next = append(next, keyStateAtTick{after, max(s.tick, in.start)})
				}
			}
			return next
		},
		DescribeOperation: describeCall,
	}
	return m.ToModel()
}

// A keyStateAtTick is a key's state together with the earliest tick at which that state could have been reached.
type keyStateAtTick struct {
	modelKeyState
	tick int64
}

// reachableStates returns s and every state that the swaps in tries can produce from s no later than tick last.
func (s keyStateAtTick) reachableStates(tries []modelCall, last int64) []keyStateAtTick {
	if s.tick > last {
		return nil
	}
	all := []keyStateAtTick{s}
	for i := 0; i < len(all); i++ {
		for _, try := range tries {
			if from := all[i]; from.tick <= try.end && try.start <= last &&
				preconditionMet(try.precondition, from.modelKeyState) {
				if next := (keyStateAtTick{try.next, max(from.tick, try.start)}); !slices.Contains(all, next) {
					all = append(all, next)
				}
			}
		}
	}
	return all
}

// applyCallToModel returns a key's state after a call. ok is false if the response is impossible.
func applyCallToModel(s modelKeyState, in modelCall, out callResult) (ok bool, after modelKeyState) {
	met := in.isSwap && preconditionMet(in.precondition, s)
	switch out.kind {
	case resultLoaded:
		return out.revision == s.revision, s
	case resultSwapped:
		return met, in.next
	case resultConflict:
		if met && out.revision == in.next.revision { // the store retried, and its first attempt had been applied
			return true, in.next
		}
		return !met && out.revision == s.revision, s
	case resultConflictThenRead:
		return !met, s
	case resultUnknown:
		if met {
			return true, in.next
		}
		return true, s
	}
	return false, s
}

func preconditionMet(p store.Precondition, s modelKeyState) bool {
	if revision, ok := p.Revision(); ok {
		return s.revision == revision
	}
	return s.revision == "" || s.expires != 0 && s.expires <= p.ExpiredBy()
}

func describeCall(input, output any) string {
	in, _ := input.(modelCall)
	out, _ := output.(callResult)
	if !in.isSwap {
		return "load: " + shortRevision(out.revision)
	}
	what := fmt.Sprintf("swap to %s expecting %s: ",
		shortRevision(in.next.revision), formatPrecondition(in.precondition))
	switch out.kind {
	case resultSwapped, resultLoaded:
		return what + "done"
	case resultConflict:
		return what + "rejected, stored revision is " + shortRevision(out.revision)
	case resultConflictThenRead:
		return what + "rejected"
	case resultUnknown:
	}
	return what + "outcome unknown"
}

// shortRevision shortens a revision for the visualization.
func shortRevision(revision string) string {
	if revision == "" {
		return "nothing"
	}
	return revision[:min(len(revision), 6)]
}

// confirmObservedWrites marks a swap with an unknown outcome as successful if another call observed its write, and sets
// its end time to that observation. It returns the number of outcomes that remain unknown, each of which can double the
// search space.
func (h *callHistory) confirmObservedWrites(ops []porcupine.Operation) (unknown int) {
	for i, op := range ops {
		c, isCall := op.Input.(modelCall)
		res, isResponse := op.Output.(callResult)
		if first, ok := h.firstSeen[c.next.revision]; ok && isCall && isResponse && res.kind == resultUnknown {
			c.end = first
			ops[i] = c.toPorcupineOperation(op.ClientId, callResult{kind: resultSwapped, revision: c.next.revision})
		} else if isResponse && res.kind == resultUnknown {
			unknown++
		}
	}
	return unknown
}

// checkLinearizable looks for an order of the calls that explains all responses.
func (h *callHistory) checkLinearizable(key store.Key) {
	const timeout, maxUnknown = 20 * time.Second, 14
	// Build the model first, because confirmObservedWrites sets an end time on calls that may still be retried.
	m := casRegisterModel(h.possibleUnackedWrites(h.calls[key]))
	if unknown := h.confirmObservedWrites(h.calls[key]); unknown > maxUnknown {
		h.tester.errorf("%d of %d calls have an unknown outcome, "+
			"which is too many to check linearizability; one error is: %v",
			unknown, len(h.calls[key]), h.lastErr)
		return
	}
	if h.tester.harness.RetriesCalls { // possibleUnackedWrites already covers the calls with unknown outcomes.
		h.calls[key] = slices.DeleteFunc(h.calls[key], func(op porcupine.Operation) bool {
			return op.Output == callResult{kind: resultUnknown}
		})
	}
	result, info := porcupine.CheckOperationsVerbose(m, h.calls[key], timeout)
	switch result {
	case porcupine.Ok:
	case porcupine.Unknown:
		h.tester.errorf("the linearizability check of %d calls timed out after %v", len(h.calls[key]), timeout)
	case porcupine.Illegal:
		path := filepath.Join(cmp.Or(h.tester.harness.artifactDir, os.TempDir()),
			"storetest-history-"+rand.Text()[:8]+".html")
		hint := "see the diagram in " + path
		if err := porcupine.VisualizePath(m, info, path); err != nil {
			hint = fmt.Sprintf("cannot draw its diagram: %v", err)
		}
		h.tester.errorf("a history of %d calls is not linearizable; %s", len(h.calls[key]), hint)
	}
}

// possibleUnackedWrites returns the swaps that a retrying store may have applied in an attempt whose response was lost.
func (h *callHistory) possibleUnackedWrites(ops []porcupine.Operation) (tries []modelCall) {
	for _, op := range ops {
		c, _ := op.Input.(modelCall)
		res, _ := op.Output.(callResult)
		_, seen := h.firstSeen[c.next.revision]
		// A swap that returned a conflict may have been applied by an earlier attempt and then overwritten. However, a
		// record that never expires can be overwritten only by a caller that knows its revision, so if no call saw that
		// revision, the swap was never applied.
		neverStored := (res.kind == resultConflict || res.kind == resultConflictThenRead) &&
			!seen && c.next.expires == 0
		if h.tester.harness.RetriesCalls && c.isSwap && !neverStored {
			tries = append(tries, c)
		}
	}
	return tries
}
