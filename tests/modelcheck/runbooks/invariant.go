package runbooks

import (
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// This file defines the properties that the model checker tests after each delivery, fault or operator command. They
// compare what was really paid with the record, and with its state, the status that customers see.
//
// "Failed" promises that nothing was paid, so the customer may order again. "Terminated" means that an operator has
// stopped the operation, perhaps after some steps. The operator may then send a correction: a fixed request under a new
// key.

// An Invariant must hold after every event.
type Invariant string

// The invariants. A manual payment and a request under a new key count as payments.
const (
	PaidOnce           Invariant = "nothing is paid twice"
	StaysTerminated    Invariant = "a terminated operation is paid only if an operator requests a retry"
	CorrectionReplaces Invariant = "a request and its correction are not both paid"
	CompletedIsPaid    Invariant = "completed means that every step was paid"
	FailedIsUnpaid     Invariant = "failed means that neither a worker nor an operator has paid"
	NoHiddenPayment    Invariant = "a terminated record shows every step that was paid, or needs attention"
	RedriveLeavesEnded Invariant = "a redrive skips the dead letter of a failed or terminated operation"

	// CompletedIsPaidAfterLostRetry replaces CompletedIsPaid in the one case where it is known not to hold: the
	// provider accepts a retry's payment and later declines it, and a restore then erases that retry from the record.
	// The next retry gets the same idempotency key, so the provider replays its acceptance without paying.
	CompletedIsPaidAfterLostRetry Invariant = "completed means paid, even if a lost retry was declined late"
)

// checkInvariant records a violation of inv by the current event if holds is false.
func (s *state) checkInvariant(inv Invariant, holds bool) {
	if !holds && !slices.Contains(s.broken, inv) {
		s.broken = append(s.broken, inv)
	}
}

// checkPaymentInvariants is called before a step is paid. It checks that the operation has not been terminated and that
// the customer has not already been paid, whether by this step, a new order, a manual payment or a correction.
func (s *state) checkPaymentInvariants(step string) {
	s.checkInvariant(PaidOnce, !s.provider.hasPaid(step) && s.outsidePayment == noOutsidePayment)
	s.checkInvariant(StaysTerminated, !s.terminated)
	s.checkInvariant(CorrectionReplaces, s.outsidePayment != byCorrection)
}

// checkCustomerVisibleStatus compares what the customer and the support staff see with what has happened.
func (m *model) checkCustomerVisibleStatus() {
	state := m.customerVisibleState()
	if state == dedupe.StateCompleted {
		promise := CompletedIsPaid
		if m.lostPaidRetry { // Report a violation as the known limitation of restores.
			promise = CompletedIsPaidAfterLostRetry
		}
		// completedButUnpaid exempts two cases that claimonce cannot detect: an operator imported an unpaid key as
		// done, or the provider declined the payment after the operation completed.
		m.checkInvariant(promise, m.allPaid() || m.outsidePayment != noOutsidePayment || m.completedButUnpaid)
	}
	if state == dedupe.StateFailed {
		// Customers are expected to order again after a failure, so a new order does not contradict this status.
		m.checkInvariant(FailedIsUnpaid, !m.anyPaid() &&
			(m.outsidePayment == noOutsidePayment || m.outsidePayment == byNewOrder))
	}
	if m.record.State == store.StateTerminated {
		staysListed := m.mayStillPay && m.record.MayNeedAttention() && m.record.ExpiresAt.IsZero()
		m.checkInvariant(NoHiddenPayment, !m.hasUnrecordedPayment() || staysListed)
	}
}

func (m *model) anyPaid() bool { return slices.ContainsFunc(m.steps, m.provider.hasPaid) }

func (m *model) allPaid() bool {
	return !slices.ContainsFunc(m.steps, func(step string) bool { return !m.provider.hasPaid(step) })
}

// hasUnrecordedPayment reports whether there is an effect beyond the record's completed steps.
func (m *model) hasUnrecordedPayment() bool {
	return slices.ContainsFunc(m.steps, func(step string) bool {
		return m.provider.hasPaid(step) && !m.isStepCompleted(step)
	})
}

// hasReversedStep reports whether the record has a completed step whose payment has been reversed.
func (m *model) hasReversedStep() bool {
	return slices.ContainsFunc(m.steps, func(step string) bool {
		return m.isStepCompleted(step) && !m.provider.hasPaid(step)
	})
}

func (m *model) isStepCompleted(step string) bool {
	return slices.ContainsFunc(m.record.Steps, func(s store.Step) bool {
		return s.Name == step && s.State == store.StepCompleted
	})
}
