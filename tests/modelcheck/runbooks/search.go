package runbooks

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file is a model checker. It tries every order of deliveries, faults, operators' commands and a restore on one
// idempotency key, and looks for a double payment or a false status.

// betweenEvents is the time that passes after each event. It outlasts a claim's lease, the allowed clock skew and the
// reconciler's wait before a lookup, so events never overlap.
const betweenEvents = 5 * time.Minute

// A SearchResult is the result of a [Search].
type SearchResult struct {
	States          int
	Counterexamples []Counterexample // ordered from shortest to longest
	Events          map[string]int   // number of times each event occurred; 0 if it was never possible
}

// A Counterexample is a history whose last event breaks invariants.
type Counterexample struct {
	Broken  []Invariant
	History []string
}

func (c Counterexample) String() string {
	return fmt.Sprintf("broken: %q\n\t%s", c.Broken, strings.Join(c.History, "\n\t"))
}

// A possibleEvent is something that may happen next.
type possibleEvent struct {
	name string
	cost searchBudgetUsed // counts against the scenario's limits on operator decisions and faults
	// applyFunc changes the model's state. It returns false if the event is impossible, or if the real code rejects it.
	// The search then discards the changes.
	applyFunc func() bool
}

// Search visits every state of a scenario, breadth first. A history ends when it breaks an invariant. The whole search
// ends early if that invariant is one of stopAt. tools lets a test plant a bug in the client that runs the operators'
// commands, to show that the search finds it.
//
// Call it in a synctest bubble, where the clock does not advance.
func Search(w Scenario, tools TriageClientWrapper, stopAt ...Invariant) SearchResult {
	m := newModel(w, tools)
	events := slices.Concat(m.workerEvents(), m.providerEvents(), m.operatorEvents(), m.possibleBulkDecisions(),
		m.backupAndRestoreEvents())
	result := SearchResult{Events: map[string]int{}}
	for _, e := range events {
		result.Events[e.name] = 0
	}
	seen := visitedSet{}
	for queue := []searchNode{{state: m.state}}; len(queue) > 0; queue = queue[1:] {
		from := queue[0]
		for _, e := range events {
			if !m.tryEvent(from.state, e) {
				continue
			}
			result.Events[e.name]++
			path := &eventHistory{parent: from.history, last: e.name}
			if len(m.broken) > 0 {
				result.Counterexamples = append(result.Counterexamples, Counterexample{m.broken, path.events()})
			} else if seen.add(&m.state) {
				queue = append(queue, searchNode{m.state, path})
				result.States = len(seen)
			}
			if slices.ContainsFunc(m.broken, func(inv Invariant) bool { return slices.Contains(stopAt, inv) }) {
				return result
			}
		}
	}
	return result
}

// tryEvent leaves the model in the state that follows an event. It returns false if the event cannot happen.
func (m *model) tryEvent(from state, e possibleEvent) bool {
	m.state = from
	m.budgetUsed.decisions += e.cost.decisions
	m.budgetUsed.faults += e.cost.faults
	if !m.budgetUsed.within(searchBudgetUsed{m.scenario.Decisions, m.scenario.Faults}) || !e.applyFunc() {
		return false
	}
	// completedButUnpaid disables the check that a completed record was paid. Reset it when the record is no longer
	// completed, so that the next completion is checked.
	if m.record.State != store.StateCompleted {
		m.completedButUnpaid = false
	}
	if m.budgetUsed.decisions == m.scenario.Decisions {
		// The decision budget is used up, so the bulk key list can never be run. Discard it to reduce the number of
		// states.
		m.list = bulkKeyList{}
	}
	m.passTime(betweenEvents)
	m.checkCustomerVisibleStatus()
	return true
}

type searchNode struct {
	state   state
	history *eventHistory
}

// An eventHistory is a linked list, so that histories can share a common prefix. Nil is the empty history.
type eventHistory struct {
	parent *eventHistory
	last   string
}

func (h *eventHistory) events() []string {
	if h == nil {
		return nil
	}
	return append(h.parent.events(), h.last)
}

// visitedSet maps each visited state to the numbers of decisions and faults that were used to reach it.
type visitedSet map[stateHash][]searchBudgetUsed

// add records a visit to s. It returns false if s was already reached at the same or a lower cost, because the earlier
// visit covers every history that this one could lead to.
func (v visitedSet) add(s *state) bool {
	d := s.hash()
	if slices.ContainsFunc(v[d], func(earlier searchBudgetUsed) bool { return earlier.within(s.budgetUsed) }) {
		return false
	}
	v[d] = append(v[d], s.budgetUsed)
	return true
}
