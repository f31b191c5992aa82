package rules

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file says what a terminal (completed, failed or terminated) record keeps: its steps, which are the handler's
// calls to providers, with the provider's ids, its labels and the time of its end.
// Operators and programs read them until the record expires, and compare them with the provider's statement.
//
// A failed operation had no side effect. A terminated one may have had one, such as an operator's payment by hand.
//
// No transition depends on the steps of a completed record.

// finalizeStepsOnCompletion leaves what a completed record knows about its steps.
// An interrupted step becomes completed, because whoever completes the record confirms that it took effect.
func finalizeStepsOnCompletion(next *store.Record) {
	// A handler can forbid storing its result, such as a one-time token. A step's id is often that very result, and the
	// reason for a decline may quote the request, so both are dropped too.
	secret := next.Result != nil && next.Result.Replay != store.ReplayStored
	for i := range next.Steps {
		stepRec := &next.Steps[i]
		if secret || stepRec.State != store.StepDeclined {
			stepRec.DeclineReason = ""
		}
		if secret {
			stepRec.ProviderID = ""
		}
		if stepRec.State == store.StepStarted || stepRec.State == store.StepUnknown {
			stepRec.State = store.StepCompleted
		}
	}
}

// LastStepDeclined reports whether a handler has succeeded after a decline, with no completed step after it.
// Monitoring counts these, because no fallback has replaced the declined step.
func LastStepDeclined(rec *store.Record) bool {
	if rec.State != store.StateCompleted || rec.EndedBy != "" { // An operator who resolves it confirms its side effect.
		return false
	}
	for _, step := range slices.Backward(rec.Steps) {
		if step.State != store.StepNotStarted {
			return step.State == store.StepDeclined
		}
	}
	return false
}

// AllStepsDeclined is [LastStepDeclined] for a record without any completed step.
// Its handler may still have committed a transaction or sent messages.
func AllStepsDeclined(rec *store.Record) bool {
	completed := func(step store.Step) bool { return step.State == store.StepCompleted }
	return LastStepDeclined(rec) && !slices.ContainsFunc(rec.Steps, completed)
}

// backfillProviderIDs is for a slow worker that reports its steps (ends) after an operator has completed the record by
// hand. It adds the provider's ids, which the operator did not have.
func backfillProviderIDs(next *store.Record, ends []store.Step) {
	for _, end := range ends {
		i := stepIndex(next.Steps, end.Name)
		lacksID := i >= 0 && next.Steps[i].State == store.StepCompleted && next.Steps[i].ProviderID == ""
		if end.State == store.StepCompleted && lacksID {
			next.Steps[i].ProviderID = end.ProviderID
		}
	}
}

// trimTerminalRecord removes what only a running operation needs. Most records are completed ones, and DynamoDB bills
// each KiB. The lease stays while outbox messages are unsent, because a reconciler leaves them to their owner until it
// ends.
func trimTerminalRecord(next *store.Record) {
	next.Recovery.HandlerKind = store.HandlerPlain // the zero value
	next.Recovery.ReconcileGroup = ""
	next.Recovery.RepeatableJob = false
	next.Recovery.MaxLatency = 0
	next.StepCalled = false
	next.Lease.HeartbeatAt = time.Time{}
	next.Retry.FirstAttemptAt = time.Time{}
	next.Downstream.KeyExpiresAt = time.Time{}
	if !next.HasUnsentMessages() {
		next.Lease.LockedUntil = time.Time{}
	}
}

// resetInterruptedStep records that the interrupted step of a failed or terminated operation had no side effect.
// The step stays, so that a booking under its key can be traced to this record.
func resetInterruptedStep(next *store.Record) {
	if i := interruptedStepIndex(next); i >= 0 {
		resetStep(&next.Steps[i])
	}
}

// importRecord records a key as completed or terminated although nothing has run, so that work done elsewhere is not
// repeated. It never replaces a record.
func (m *stateMachine) importRecord(e OperatorOverride) Decision {
	switch {
	case e.Operator == "":
		return m.reject("an import must say who makes it")
	case !m.isRecordAbsent():
		return m.reject("it has a record, which an import never replaces")
	}
	// As in a first claim: Window is how long the record is kept, and the fencing token starts at the current time, to
	// exceed that of an expired record with this key.
	next := &store.Record{
		Key: m.rec.Key, Imported: true, Window: m.Retention(&store.Record{}), CreatedAt: m.now,
		Lease: store.Lease{Owner: e.NewOwner, Fence: m.now.UnixMilli(), ClaimedAt: m.now},
	}
	if e.Terminated {
		next = m.toTerminated(next, e.Reason)
	} else {
		next = m.toCompleted(next, nil)
	}
	next.EndedBy = e.Operator
	next.Reason = e.Reason
	return m.decideWrite(next, outcome.Applied)
}
