package runbooks

import (
	"context"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
)

// Restoring a backup makes the store forget recent payments, so duplicates could pay them again. The guide
// docs/restore.md has operators repair that: they read the provider's statement, and import each paid key as completed.
// This file lets the model checker test that guide, so change the two together.
//
// A restore is one event, because the guide stops all workers and operators. The record from just before it, called
// lost, stands for what the logs, the tickets and the audit trail still tell. A scenario's Mistake ignores one
// instruction, to show that it is needed.

// A storeBackup is the record as it was when the backup was taken.
type storeBackup struct {
	record   *store.Record
	payments int // how many the provider had made by then
}

func (m *model) backupAndRestoreEvents() []possibleEvent {
	if !m.scenario.Restore {
		return nil
	}
	return []possibleEvent{
		{name: "backup", applyFunc: m.takeBackup},
		{name: "restore", applyFunc: func() bool { return m.restoreBackup(0) }},
		{name: "restore, with a statement that begins at the backup", applyFunc: m.restoreWithPartialStatement},
	}
}

func (m *model) takeBackup() bool {
	if m.backup.record != nil || m.restored {
		return false
	}
	m.backup = storeBackup{record: m.record, payments: len(m.provider.payments)}
	return true
}

// restoreWithPartialStatement uses a statement that lacks the payments from before the backup. The guide demands a
// statement that reaches back to the oldest unfinished record, so this is allowed only if the backup's record had
// ended. The mistake ImportsDoubtAsFailure includes trusting such a statement for any record.
func (m *model) restoreWithPartialStatement() bool {
	if m.backup.payments == 0 {
		return false
	}
	allowed := m.backup.record.Terminal() || m.scenario.Mistake == ImportsDoubtAsFailure
	return allowed && m.restoreBackup(m.backup.payments)
}

// restoreBackup puts the backup in place, and follows the guide with a statement that lacks the oldest skip payments.
func (m *model) restoreBackup(skip int) bool {
	if m.backup.record == nil {
		return false
	}
	lost := m.record
	m.record = m.backup.record
	m.backup = storeBackup{}
	m.restored = true
	// If the restore has lost a change of the idempotency keys, a later retry may reuse one, and get the provider's old
	// response. For a single-call handler with a payment, lostPaidRetry makes the search report a false "completed" as
	// that known limitation.
	lostKeys := lost.Downstream.KeyEpoch > highestRetiredKeyEpoch(m.record)
	m.lostPaidRetry = lostKeys && m.scenario.Handler == Call && len(m.provider.payments) > 0

	if m.scenario.Mistake != KeepsListAfterRestore {
		m.list = bulkKeyList{} // The store can no longer tell that a bulk command's list of keys is stale.
	}
	// The backup has an import that an operator has since found wrong and terminated. The operator repeats that.
	if isImportedAsCompleted(m.record) && !isImportedAsCompleted(lost) &&
		m.scenario.Mistake != KeepsWrongImportAfterRestore {
		m.mustDecide(triage.Decision{Action: triage.ActionTerminate, Verified: true})
	}
	m.importPayments(lost, skip)
	m.reapplyLostTerminalState(lost)
	m.failureDeadLetter = false
	return true
}

// highestRetiredKeyEpoch is the highest key epoch that a retry of a restored record promises not to use again. The
// epoch is a counter in the idempotency keys that the provider gets, which an operator's retry can raise.
func highestRetiredKeyEpoch(rec *store.Record) int {
	if rec.State == store.StateAbsent {
		return rules.MaxLostKeyRotations // The epoch is lost, so a retry after an import skips this many.
	}
	return rec.Downstream.KeyEpoch
}

func isImportedAsCompleted(rec *store.Record) bool {
	return rec.Imported && rec.State == store.StateCompleted
}

// importPayments finds what was paid, and records it (parts 3 and 4 of the guide).
func (m *model) importPayments(lost *store.Record, skip int) {
	orders := []compare.RequestedOperation{{Key: m.key, Steps: m.steps}}
	found := must(compare.FindPaid(orders, m.provider.statement(skip)))
	// The statement shows only some of the steps, or has lines that need an explanation, such as a duplicate.
	needsOperator := len(found.Partial) > 0 || len(found.Discrepancies) > 0
	switch {
	case len(found.Paid) > 0:
		m.importAsCompleted()
	case needsOperator && m.allPaid(): // The operator has asked the provider about each step.
		m.importAsCompleted()
	case needsOperator:
		m.closePartiallyPaid(lost)
	}
}

// closePartiallyPaid handles an operation of which the statement shows only some steps. If it was declined or
// terminated before the restore, the operator reverses those payments. If the restored record knows of them all, a
// worker can safely do the rest.
func (m *model) closePartiallyPaid(lost *store.Record) {
	checksDecisions := m.scenario.Mistake != FinishesTerminatedAfterRestore
	wasDeclined := slices.ContainsFunc(lost.Steps, func(s store.Step) bool { return s.State == store.StepDeclined })
	switch {
	case checksDecisions && m.outsidePayment != noOutsidePayment: // An operator has finished it by hand already.
		m.importAsCompleted()
	case wasDeclined, checksDecisions && lost.State == store.StateTerminated:
		m.provider.reverseAll()
		m.compensated = true
		m.importAsTerminated()
	case m.hasUnrecordedPayment(): // A worker would repeat that step, so the operator does the others by hand.
		m.checkInvariant(PaidOnce, m.outsidePayment == noOutsidePayment)
		m.outsidePayment = byHand
		m.importAsCompleted()
	}
}

// reapplyLostTerminalState ends the operation again if the restore has lost its end (part 5 of the guide). Otherwise a
// duplicate would run it, although its customer may have ordered again or been paid by hand. An operator may repeat a
// lost allow-retry in a later event.
func (m *model) reapplyLostTerminalState(lost *store.Record) {
	// EndedBy names the operator who completed the record. completedButUnpaid means a wrong import, or a payment that
	// the provider declined after the completion. Neither should be marked as done again.
	wasResolved := lost.State == store.StateCompleted && lost.EndedBy != "" && !m.completedButUnpaid
	declinedLate := m.completedButUnpaid && len(m.provider.payments) > 0
	// Allowing a retry clears FirstAttemptAt until the next claim. A dead letter from before then no longer shows that
	// the operation has ended.
	retryCameLast := lost.State == store.StateRetryable && lost.Retry.FirstAttemptAt.IsZero()
	if endedUnpaid(lost) || declinedLate || m.failureDeadLetter && !retryCameLast {
		m.importAsTerminated()
	}
	if wasResolved {
		m.importAsCompleted()
	}
}

// recordDeadLetter remembers a dead letter that an operator will take as proof of failure after a restore. The guide
// accepts the reasons operation_failed, given_up and operation_terminated (MessageFailed). Accepting the reason
// permanent (MessageDeclined) is a mistake, because an earlier attempt may have paid.
func (m *model) recordDeadLetter(fate engine.MessageOutcome) {
	isFailure := fate == engine.MessageFailed ||
		fate == engine.MessageDeclined && m.scenario.Mistake == ImportsDoubtAsFailure
	if isFailure && m.scenario.Restore && !m.restored {
		m.failureDeadLetter = true
	}
}

// importAsCompleted runs import, and then the resolve that it prints for an existing record.
func (m *model) importAsCompleted() {
	plan := must(m.client.PlanImport(context.Background(), []dedupe.Key{m.key}, triage.RateAndProgressOptions{}))
	done := must(m.client.Import(context.Background(), plan, operatorIdentity(), triage.RateAndProgressOptions{}))
	if len(done.Unresolved) > 0 {
		m.mustDecide(triage.Decision{Action: triage.ActionResolve, SkipSteps: true})
	}
}

// importAsTerminated runs import --terminated, and then the terminate that it prints for an existing record.
//
// If that is rejected, the operator adds --verified on the strength of the statement alone. The guide also has them ask
// the provider, so it is safer than this.
func (m *model) importAsTerminated() {
	plan := must(m.client.PlanImportAsTerminated(context.Background(), []dedupe.Key{m.key},
		triage.RateAndProgressOptions{}))
	done := must(m.client.Import(context.Background(), plan, operatorIdentity(), triage.RateAndProgressOptions{}))
	if len(done.Unresolved) > 0 {
		m.mustDecide(triage.Decision{Action: triage.ActionTerminate, Verified: true})
	}
	if done.Completed == 0 { // The import leaves a completed record alone, so that one is not terminated.
		m.terminated = true
	}
}

func (m *model) mustDecide(d triage.Decision) {
	if !m.tryOperatorDecision(d) {
		panic("the guide's " + string(d.Action) + " was rejected for a record that is " + m.record.State.String())
	}
}
