package runbooks

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// This file models the operators' bulk commands, which retry, resolve or terminate many keys at once. The danger is a
// stale key file, because a customer may have been paid since the file was created. Each command therefore specifies
// when the file was created and which application-visible state it expects. The real code must skip any record that has
// changed since then or is in a different state.

// A bulkKeyList models the key file for a bulk command. The list was accurate when it was created and is never
// rechecked.
//
// The operator who writes the list does not know the record's state, so the search tries every value of --state. Before
// listing a key for a retry, the operator always checks that the customer has not ordered again. The unknown,
// terminated and partial states require further checks.
type bulkKeyList struct {
	verb triage.Action
	asOf time.Time
	// unpaid means that the provider showed no unrecorded effect. The operator checks this for unknown records.
	unpaid bool
	// stillOwed means that unpaid is true and the customer had not been paid in any other way. The operator checks this
	// for terminated records.
	stillOwed bool
	// current means that nothing but the record's retention has changed since the list was made.
	current bool
}

// holdsBackOtherPayments reports whether the shop holds back new orders and manual payments for the key, as it must
// before a bulk retry. To test the worst case, the model lifts that block at the record's next write. If the command is
// rerun after that, the only protection against a double payment is that it skips records modified since the list was
// created.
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

// makeKeyList creates the key list for verb. It returns false if a list already exists or the key does not belong on
// it. A retry list excludes customers who have ordered again. A list for resolve, which marks keys as completed,
// requires every step to have been paid.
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

// runBulkDecisionOnList runs the list's command for the given state. The list is kept so that it can be run again.
func (m *model) runBulkDecisionOnList(state dedupe.State) bool {
	if m.list.verb == triage.ActionAllowRetry {
		// Partial means that the operation was terminated after some provider calls took effect.
		namesTerminated := state == dedupe.StateTerminated || state == dedupe.StatePartial
		if state == dedupe.StateUnknown && !m.list.unpaid || namesTerminated && !m.list.stillOwed {
			return false // A list for this state would not have included the key.
		}
		if namesTerminated && m.list.current { // The operator intends to undo only terminations older than the list.
			m.terminated = false
		}
	}
	step, _ := m.record.InterruptedStep() // The operator checked every step, so any --step value is valid.
	list := triage.BulkKeyList{Keys: []dedupe.Key{m.key}, State: state, AsOf: m.list.asOf, Step: step.Name}
	decision := triage.Decision{
		Action: m.list.verb, By: operatorIdentity(), SkipSteps: m.list.verb == triage.ActionResolve,
	}
	return m.decideBulk(must(m.wrappedClient.PlanBulk(context.Background(), list, decision,
		triage.RateAndProgressOptions{})))
}

// bulkTerminateWithdrawn creates a list of withdrawn orders and terminates them immediately. Any order can be
// withdrawn, so such a list is always accurate. Older lists and lists for other states are not modeled because they
// could only cause the key to be skipped.
func (m *model) bulkTerminateWithdrawn() bool {
	list := triage.BulkKeyList{Keys: []dedupe.Key{m.key}, State: m.customerVisibleState(), AsOf: time.Now()}
	decision := triage.Decision{Action: triage.ActionTerminate, By: operatorIdentity()}
	return m.decideBulk(must(m.wrappedClient.PlanBulk(context.Background(), list, decision,
		triage.RateAndProgressOptions{})))
}

// bulkTerminateExhausted runs terminate --exhausted, which needs no key file because it searches for the records that
// have used up their attempts.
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
