package modelcheck

import (
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// When the model checker finds an invariant violation, such as a double payment, the code in this file explains how it
// happened. It repeats the breadth-first search, this time linking each state to its parent, and prints one line per
// move.

// Counterexample returns a description of the shortest path that violates any invariant in inv, and the number of moves
// in that path. It returns "" if there is no such path. step is the transition function of the state machine under
// test.
func Counterexample(w Scenario, step ApplyFunc, inv Invariant) (story string, steps int) {
	m := newModel(w, step)
	type node struct {
		state worldState
		from  int32
	}
	start := m.initialState()
	nodes, seen := []node{{state: start, from: -1}}, newVisitedStateSet()
	seen.add(start.hash())
	last, at := int32(-1), int32(0)
	m.emit = func(mv move, s worldState) {
		s.sortWorkers()
		isNew := seen.shouldExplore(&s)
		// A move can itself break an invariant (mv.broken), even if it leads to a state that needs no further search.
		if !isNew && mv.broken&inv == 0 {
			return
		}
		nodes = append(nodes, node{s, at})
		if last < 0 && (mv.broken|m.violations(&s))&inv != 0 {
			last = int32(len(nodes) - 1) //nolint:gosec // Memory would run out before this overflows.
		}
	}
	for ; int(at) < len(nodes) && last < 0; at++ {
		s := nodes[at].state
		m.emitSuccessorStates(&s)
	}
	if last < 0 {
		return "", 0
	}
	var way []worldState
	for i := last; i >= 0; i = nodes[i].from {
		way = append([]worldState{nodes[i].state}, way...)
	}
	return m.describePath(way, inv), len(way) - 1
}

// describePath replays a path and describes each move. It gives the workers stable numbers, because sorting changes
// their indexes from one state to the next.
func (m *model) describePath(way []worldState, inv Invariant) string {
	var b strings.Builder
	names, named := [3]int{}, 0
	for i := range way[:len(way)-1] {
		s := way[i]
		var next worldState
		did := move{actor: theStore, description: "?"}
		m.emit = func(mv move, then worldState) {
			unsorted := then
			then.sortWorkers()
			// Several moves may lead to the next state. Prefer one that breaks the invariant.
			if then == way[i+1] && (did.description == "?" || mv.broken&inv != 0) {
				next, did = unsorted, mv
			}
		}
		m.emitSuccessorStates(&s)
		if did.actor >= 0 && names[did.actor] == 0 { // Workers are numbered in the order in which they first act.
			named++
			names[did.actor] = named
		}
		fmt.Fprintf(&b, "%3d. %s\n", i+1, m.describeMove(did, names, &way[i], &next))
		if broken := (did.broken | m.violations(&next)) & inv; broken != 0 {
			fmt.Fprintf(&b, "     BROKEN: %v\n", broken)
		}
		before := names
		for k, from := range next.sortWorkers() {
			names[k] = before[from]
		}
	}
	return b.String()
}

func (m *model) describeMove(mv move, names [3]int, before, after *worldState) string {
	who := [...]string{"", "time: ", "network: ", "provider: ", "reconciler: ", "operator: ", "store: "}
	var text string
	// mv.actor is either a worker's index or a negated index into who.
	if mv.actor >= 0 {
		text = fmt.Sprintf("worker %d ", names[mv.actor])
	} else {
		text = who[-mv.actor]
	}
	text += mv.description
	if mv.verb != nothing { // The move sent an event to the state machine.
		if mv.description != "" {
			text += ": "
		}
		text += fmt.Sprintf("%s → %s", mv.verb, mv.result)
	}
	if mv.clock != noSkew {
		text += fmt.Sprintf(" (its clock is fast by %v)", mv.clock.duration())
	}
	if before.record != after.record && mv.actor != theTime {
		text += "  [" + m.recordOf(after).String() + "]"
	}
	parts := []string{text}
	for step := range renamed { // Visit every step except the pseudo-step "renamed".
		if n := after.bank[step].effects; n > before.bank[step].effects {
			parts = append(parts, fmt.Sprintf("(effect %d of %v)", n, step))
		}
	}
	return strings.Join(parts, "  ")
}

// String describes the record for a counterexample. In the output, "listed" means that the record is flagged for a
// reconciler or an operator, and "doubt" shows whether an earlier attempt may have had an effect beyond its completed
// steps. The generation increases when a reconciler asks the provider to void the earlier idempotency keys.
func (r abstractRecord) String() string {
	text := r.state.String()
	add := func(yes bool, word string) {
		if yes {
			text += ", " + word
		}
	}
	add(r.attempt > 0, fmt.Sprintf("attempt %d", r.attempt))
	for _, m := range r.toStoreSteps() {
		add(true, m.Name+" "+m.State.String())
	}
	add(r.doubt != store.UnknownEffectNone, "doubt "+string(r.doubt))
	add(r.attentionReason != 0, "listed")
	add(r.generation > 0, fmt.Sprintf("generation %d", r.generation))
	if r.lockedUntil != unset {
		text += ", lease " + formatTimeRemaining(r.lockedUntil)
	}
	return text
}

func formatTimeRemaining(i relativeTime) string {
	d := time.Duration(i).Round(time.Second)
	if d <= 0 {
		return "expired"
	}
	return "expires in " + d.String()
}
