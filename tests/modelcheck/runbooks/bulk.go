package runbooks

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// This file gives the model checker the operators' bulk commands, which retry, resolve or terminate (end permanently)
// many keys at once. The danger is a stale file of keys: a customer may have been paid since it was made. So a command
// names the file's time and the state (the status that applications see) that it expects. The real code must skip a
// record that has changed since, or is in another state.

// A bulkKeyList is a file that names the key for a bulk decision.
// It was true when it was made, and nobody checks it again.
//
// Its author does not know the record's state, so the search runs it with each state. For a retry, they always check
// that the customer has not ordered again. For a state that is not unknown, terminated or partial, they check nothing
// else.
type bulkKeyList struct {
	verb triage.Action
	asOf time.Time
	// unpaid means that the provider showed no further effect. The author checks that for the state unknown.
	unpaid bool
	// stillOwed adds that no operator had paid in another way. The author checks that for terminated records.
	stillOwed bool
	// current means that nobody has written the record since the list was made.
	current bool
}

// holdsBackOtherPayments reports whether the shop holds back new orders and manual payments for the key, as it must
// before a bulk retry. To test the worst case, the model lifts that block at the record's next write. From then on,
// only the real code's check of the list's time keeps a rerun of the file from paying twice.
func (l bulkKeyList) holdsBackOtherPayments() bool {
	return l.verb == triage.ActionAllowRetry && l.current
}

func (m *model) possibleBulkDecisions() []possibleEvent {
	decision := searchBudgetUsed{decisions: 1}
	events := []possibleEvent{
		{name: "terminate --exhausted", cost: decision, applyFunc: m.bulkTerminateExhausted},
		{name: "terminate --keys", cost: decision, applyFunc: m.bulkTerminateWithdrawn},
	}
	if !m.scenario.WithKeyList {
		return events
	}
	for _, verb := range []triage.Action{triage.ActionAllowRetry, triage.ActionResolve} {
		events = append(events, possibleEvent{
			name:      "an operator lists the key for " + string(verb),
			applyFunc: func() bool { return m.makeKeyList(verb) },
		})
		for _, state := range triage.States() {
			events = append(events, possibleEvent{
				name:      fmt.Sprintf("%s --keys --state %s", verb, state),
				cost:      decision,
				applyFunc: func() bool { return m.list.verb == verb && m.runBulkDecisionOnList(state) },
			})
		}
	}
	return events
}

// makeKeyList returns false if a list exists already, or if the key does not belong on it. A list for a retry leaves
// out a customer who has ordered again. A list for resolve, which marks keys as completed, needs every step paid.
func (m *model) makeKeyList(verb triage.Action) bool {
	if m.list.verb != "" {
		return false
	}
	m.list = bulkKeyList{verb: verb, asOf: time.Now()}
	if verb == triage.ActionAllowRetry {
		m.list.current = true
		m.list.unpaid = m.providerShowsRetryIsSafe()
		m.list.stillOwed = m.list.unpaid && m.outsidePayment == noOutsidePayment
		return m.outsidePayment != byNewOrder
	}
	return m.allPaid()
}

// runBulkDecisionOnList keeps the list, so that it can be run again.
func (m *model) runBulkDecisionOnList(state dedupe.State) bool {
	if m.list.verb == triage.ActionAllowRetry {
		// The state partial is a termination after some provider calls took effect.
		namesTerminated := state == dedupe.StateTerminated || state == dedupe.StatePartial
		if state == dedupe.StateUnknown && !m.list.unpaid || namesTerminated && !m.list.stillOwed {
			return false // A list for this state would not have had the key.
		}
		if namesTerminated && m.list.current { // The author wants to undo this termination, but knows of no later one.
			m.terminated = false
		}
	}
	step, _ := m.record.InterruptedStep() // The author has asked about every step, so any --step may be given.
	list := triage.BulkKeyList{Keys: []dedupe.Key{m.key}, State: state, AsOf: m.list.asOf, Step: step.Name}
	decision := triage.Decision{
		Action: m.list.verb, By: operatorIdentity(), SkipSteps: m.list.verb == triage.ActionResolve,
	}
	return m.decideBulk(must(m.wrappedClient.PlanBulk(context.Background(), list, decision,
		triage.RateAndProgressOptions{})))
}

// bulkTerminateWithdrawn makes its list and runs it at once. Any order may be withdrawn, so such a list is always true.
// An older list, or one with another state, could only skip the key.
func (m *model) bulkTerminateWithdrawn() bool {
	list := triage.BulkKeyList{Keys: []dedupe.Key{m.key}, State: m.customerVisibleState(), AsOf: time.Now()}
	decision := triage.Decision{Action: triage.ActionTerminate, By: operatorIdentity()}
	return m.decideBulk(must(m.wrappedClient.PlanBulk(context.Background(), list, decision,
		triage.RateAndProgressOptions{})))
}

// bulkTerminateExhausted needs no file: the command itself finds the records that have used up their attempts.
func (m *model) bulkTerminateExhausted() bool {
	which := triage.ExhaustedFilter{Scope: triage.Scope{Operation: operation}}
	return m.decideBulk(must(m.client.PlanTerminateExhausted(context.Background(), which, operatorIdentity())))
}

// decideBulk applies a plan without reading its warnings. It returns false if the key was skipped.
func (m *model) decideBulk(plan triage.BulkDecision) bool {
	done := must(m.client.DecideBulk(context.Background(), plan, triage.RateAndProgressOptions{}))
	if len(done.Records) == 0 {
		return false
	}
	if plan.Decision.Action == triage.ActionTerminate { // From now on, a worker's payment breaks an invariant.
		m.terminated = true
	}
	return true
}
