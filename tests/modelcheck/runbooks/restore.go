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
// A restore is one event, because the guide stops all workers and operators. The variable lost holds the record from
// just before the restore, and represents what operators can still learn from logs, tickets and the audit trail. A
// scenario's Mistake ignores one instruction, to show that it is needed.

// A storeBackup is the record as it was when the backup was taken.
type storeBackup struct {
	record   *store.Record
	payments int // number of payments that the provider had made at backup time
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
// ended. An operator who makes the ImportsDoubtAsFailure mistake ignores that requirement.
func (m *model) restoreWithPartialStatement() bool {
	if m.backup.payments == 0 {
		return false
	}
	allowed := m.backup.record.Terminal() || m.scenario.Mistake == ImportsDoubtAsFailure
	return allowed && m.restoreBackup(m.backup.payments)
}

// restoreBackup restores the backup and follows the guide, using a statement that omits the first skip payments.
func (m *model) restoreBackup(skip int) bool {
	if m.backup.record == nil {
		return false
	}
	lost := m.record
	m.record = m.backup.record
	m.backup = storeBackup{}
	m.restored = true
	// If the downstream keys were rotated after the backup, a later retry may reuse a key and get the provider's cached
	// response. A Call could then be completed without being paid. lostPaidRetry lets the search report this known
	// limitation separately.
	lostKeys := lost.Downstream.KeyEpoch > highestRetiredKeyEpoch(m.record)
	m.lostPaidRetry = lostKeys && m.scenario.Handler == Call && len(m.provider.payments) > 0

	if m.scenario.Mistake != KeepsListAfterRestore {
		m.list = bulkKeyList{} // The store can no longer tell that a bulk command's list of keys is stale.
	}
	// The backup contains a mistaken import that an operator later terminated, so the operator terminates it again.
	if isImportedAsCompleted(m.record) && !isImportedAsCompleted(lost) &&
		m.scenario.Mistake != KeepsWrongImportAfterRestore {
		m.mustDecide(triage.Decision{Action: triage.ActionTerminate, Verified: true})
	}
	m.importPayments(lost, skip)
	m.reapplyLostTerminalState(lost)
	m.failureDeadLetter = false
	return true
}

// highestRetiredKeyEpoch returns the highest key epoch that a retry of the restored record is guaranteed not to reuse.
// The epoch is a counter in the downstream keys that an operator's retry can increment.
func highestRetiredKeyEpoch(rec *store.Record) int {
	if rec.State == store.StateAbsent {
		return rules.MaxLostKeyRotations // A retry of an imported record skips this many epochs.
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

// closePartiallyPaid handles an operation for which the statement shows only some steps. If it was declined or
// terminated before the restore, the operator reverses those payments. Otherwise, if the restored record shows all of
// the payments, a worker can safely run the remaining steps.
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
	case m.hasUnrecordedPayment(): // A worker would repeat the unrecorded payment, so the operator finishes by hand.
		m.checkInvariant(PaidOnce, m.outsidePayment == noOutsidePayment)
		m.outsidePayment = byHand
		m.importAsCompleted()
	}
}

// reapplyLostTerminalState ends the operation again if the restore lost its terminal state (part 5 of the guide).
// Otherwise a duplicate would run it, although its customer may have ordered again or been paid by hand. An operator
// may repeat a lost allow-retry in a later event.
func (m *model) reapplyLostTerminalState(lost *store.Record) {
	// Reapply a completion that an operator made (EndedBy is set), unless the operation was not actually paid because
	// the import was a mistake or the provider later declined the payment.
	wasResolved := lost.State == store.StateCompleted && lost.EndedBy != "" && !m.completedButUnpaid
	declinedLate := m.completedButUnpaid && len(m.provider.payments) > 0
	// If the last change was to allow a retry, an earlier dead letter no longer proves that the operation ended. Such a
	// record is recognizable because FirstAttemptAt stays zero until the next claim.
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
// "permanent" (MessageDeclined) is a mistake, because an earlier attempt may have paid.
func (m *model) recordDeadLetter(fate engine.MessageOutcome) {
	isFailure := fate == engine.MessageFailed ||
		fate == engine.MessageDeclined && m.scenario.Mistake == ImportsDoubtAsFailure
	if isFailure && m.scenario.Restore && !m.restored {
		m.failureDeadLetter = true
	}
}

// importAsCompleted runs import, followed by the resolve command that import suggests for an existing record.
func (m *model) importAsCompleted() {
	plan := must(m.client.PlanImport(context.Background(), []dedupe.Key{m.key}, triage.RateAndProgressOptions{}))
	done := must(m.client.Import(context.Background(), plan, operatorIdentity(), triage.RateAndProgressOptions{}))
	if len(done.Unresolved) > 0 {
		m.mustDecide(triage.Decision{Action: triage.ActionResolve, SkipSteps: true})
	}
}

// importAsTerminated runs import --terminated, followed by the terminate command that import suggests for an existing
// record.
//
// The modeled operator passes --verified based on the statement alone. The guide also tells operators to ask the
// provider, so it is safer than this model.
func (m *model) importAsTerminated() {
	plan := must(m.client.PlanImportAsTerminated(context.Background(), []dedupe.Key{m.key},
		triage.RateAndProgressOptions{}))
	done := must(m.client.Import(context.Background(), plan, operatorIdentity(), triage.RateAndProgressOptions{}))
	if len(done.Unresolved) > 0 {
		m.mustDecide(triage.Decision{Action: triage.ActionTerminate, Verified: true})
	}
	if done.Completed == 0 { // The import does not terminate a record that is already completed.
		m.terminated = true
	}
}

func (m *model) mustDecide(d triage.Decision) {
	if !m.tryOperatorDecision(d) {
		panic("the guide's " + string(d.Action) + " was rejected for a record that is " + m.record.State.String())
	}
}
