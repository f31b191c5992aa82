package crash

import (
	"fmt"
	"slices"
)

// This file scores a trial of the crash benchmark, in which a consumer program (the contender) is killed while paying
// refunds. The score is based on the payments that the provider made and the messages left in the queue.

// A RefundOutcome classifies the final state of a refund. Each refund has exactly one outcome.
type RefundOutcome int

// Possible outcomes of a refund.
const (
	PaidOnce       RefundOutcome = iota // paid exactly once, and the message is gone
	PaidTwice                           // paid more than once, regardless of what happened to the message
	Lost                                // never paid, and the message is gone
	NeedsAttention                      // paid at most once; the contender left the decision to an operator
	DeadLetter                          // paid at most once; the contender gave up and dead-lettered the message
)

// Outcomes lists all outcomes.
func Outcomes() []RefundOutcome {
	return []RefundOutcome{PaidOnce, PaidTwice, Lost, NeedsAttention, DeadLetter}
}

func (o RefundOutcome) String() string {
	return [...]string{"paid once", "paid twice", "lost", "waiting for an operator", "dead letters"}[o]
}

// TrialEndState is the state of the provider and the queue after a trial's last worker stops. Refunds are identified by
// their charge IDs.
type TrialEndState struct {
	Statement      []string // an entry for each payment that the provider made
	Queued         []string // messages that can still be delivered
	NeedsAttention []string // the subset of Queued that is awaiting an operator's decision
	DeadLetters    []string
}

// isFinal reports whether the queue holds only messages that need an operator.
func (s TrialEndState) isFinal() bool { return len(s.NeedsAttention) == len(s.Queued) }

// OutcomeCounts counts refunds by their outcome and their fault.
type OutcomeCounts map[RefundOutcome]map[Fault]int

// Total returns the number of refunds with outcome o.
func (c OutcomeCounts) Total(o RefundOutcome) int {
	total := 0
	for _, n := range c[o] {
		total += n
	}
	return total
}

// CountOutcomes determines the outcome of each refund in script and returns the totals.
//
// It returns an error if the trial is unfinished, because a message that is still queued could lead to another payment.
func CountOutcomes(script []Refund, e TrialEndState) (OutcomeCounts, error) {
	payments := map[string]int{}
	for _, charge := range e.Statement {
		if !slices.ContainsFunc(script, func(r Refund) bool { return r.Charge == charge }) {
			return nil, fmt.Errorf("the provider paid %q, which is not in the script", charge)
		}
		payments[charge]++
	}
	for _, charge := range e.Queued {
		if !slices.Contains(e.NeedsAttention, charge) {
			return nil, fmt.Errorf("%s is still queued, so its outcome is not final", charge)
		}
	}
	tally := make(OutcomeCounts)
	for _, r := range script {
		outcome := e.outcomeOfRefund(r.Charge, payments[r.Charge])
		if tally[outcome] == nil {
			tally[outcome] = make(map[Fault]int)
		}
		tally[outcome][r.Fault]++
	}
	return tally, nil
}

func (s TrialEndState) outcomeOfRefund(charge string, payments int) RefundOutcome {
	switch {
	case payments > 1:
		return PaidTwice
	case slices.Contains(s.NeedsAttention, charge):
		return NeedsAttention
	case slices.Contains(s.DeadLetters, charge):
		return DeadLetter
	case payments == 0:
		return Lost
	}
	return PaidOnce
}
