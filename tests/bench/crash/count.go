package crash

import (
	"fmt"
	"slices"
)

// This file scores a trial of the crash benchmark, in which one consumer program (the contender) is killed while it
// pays refunds. It judges by the provider's payments and by what is left in the queue.

// A RefundOutcome is what became of one refund. Each refund has exactly one.
type RefundOutcome int

// The outcomes.
const (
	PaidOnce       RefundOutcome = iota // one payment, and nothing is left to do
	PaidTwice                           // more than one payment, wherever its message is
	Lost                                // no payment, and its message is gone
	NeedsAttention                      // at most one payment; the contender keeps the message, and lists it as unknown
	DeadLetter                          // at most one payment; the contender has given up, and has kept the message
)

// Outcomes lists all outcomes.
func Outcomes() []RefundOutcome {
	return []RefundOutcome{PaidOnce, PaidTwice, Lost, NeedsAttention, DeadLetter}
}

func (o RefundOutcome) String() string {
	return [...]string{"paid once", "paid twice", "lost", "waiting for an operator", "dead letters"}[o]
}

// TrialEndState is what is left when a trial's last worker has stopped. Each slice names refunds by the id of their
// charge.
type TrialEndState struct {
	Statement      []string // an entry for each payment that the provider made
	Queued         []string // messages that can still be delivered
	NeedsAttention []string // those of Queued that wait for an operator's decision
	DeadLetters    []string
}

// OutcomeCounts counts refunds by their outcome and their fault.
type OutcomeCounts map[RefundOutcome]map[Fault]int

// Total is the number of refunds with an outcome.
func (c OutcomeCounts) Total(o RefundOutcome) int {
	total := 0
	for _, n := range c[o] {
		total += n
	}
	return total
}

// CountOutcomes gives each refund of a script its outcome.
//
// It rejects the state of an unfinished trial: a message that is still queued may yet be paid, or be paid again.
func CountOutcomes(script []Refund, e TrialEndState) (OutcomeCounts, error) {
	payments := map[string]int{}
	for _, charge := range e.Statement {
		if !slices.ContainsFunc(script, func(r Refund) bool { return r.Charge == charge }) {
			return nil, fmt.Errorf("the provider has paid %q, which nobody asked for", charge)
		}
		payments[charge]++
	}
	for _, charge := range e.Queued {
		if !slices.Contains(e.NeedsAttention, charge) {
			return nil, fmt.Errorf("%s is still queued, so its outcome is open", charge)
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
