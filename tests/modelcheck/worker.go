package modelcheck

import (
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file models one delivery for the model checker. A worker claims the key, records the start of each step, makes
// the call, and stores the outcome. A write may lose its response, a claim may arrive late, and the worker may die.
// Each possibility is a move: it changes a copy of the state, and passes that to m.emit.
//
// A claim is valid for the duration of its lease, after which another worker may take over. A worker therefore starts a
// provider call only if its last confirmed write is less than one lease duration (trusted) old.
//
// A worker is in one of four stages: idle, calling (waiting for the store), running (in its handler, before a step) or
// acting (past its last lease check and about to perform its effect). s.faultsUsed counts the faults of each kind,
// which are capped by scenario limits such as m.Crashes.

// workerMoves explores the possible next moves of worker i.
func (m *model) workerMoves(s *worldState, i int) {
	w := &s.workers[i]
	switch w.stage {
	case idle:
		if w.deliveries > 0 {
			n := *s
			n.workers[i].deliveries--
			m.callStoreNow(&n, i, claim)
		}
		return
	case calling:
		m.callStore(s, i)
	case running:
		m.movesBeforeStep(s, i)
	case acting:
		if m.Provider == Transaction { // The effect is a database write that commits together with the completion.
			m.scheduleStoreCall(s, i, complete, "has prepared its write")
			break
		}
		m.callProvider(s, i)
	}
	if s.faultsUsed.crashes < m.Crashes {
		n := *s
		n.faultsUsed.crashes++
		n.workers[i].endDelivery()
		m.emit(move{actor: int8(i), description: "dies"}, n) //nolint:gosec // i < 3
	}
	m.exploreLeaseRenewal(s, i)
}

// setNextStoreCall sets the worker's next store call. It zeroes the fields that no longer matter, so that the search
// sees equivalent states as equal.
func (w *workerState) setNextStoreCall(v eventKind) {
	if w.stepStarted && v != startStep {
		w.stepResult = notStarted // The handler returned without calling the provider.
	}
	w.stepStarted = false
	w.stage = calling
	w.pendingEvent = v
	w.callAge = 0
	w.hasUnconfirmedWrite = false
	if !w.needsValidLease() {
		w.confirmedWriteAge = 0
		w.key = 0
		w.mayDecline = false
	}
}

// needsValidLease reports whether the worker may still perform its effect during this delivery, which requires an
// unexpired lease.
func (w *workerState) needsValidLease() bool {
	return w.stage != calling || w.pendingEvent == claim || w.pendingEvent == startStep
}

// callStoreNow makes a store call as part of the current move, because delaying it would not reach any new state.
func (m *model) callStoreNow(s *worldState, i int, v eventKind) {
	s.workers[i].setNextStoreCall(v)
	m.callStore(s, i)
}

// scheduleStoreCall sets the store call that worker i makes next.
func (m *model) scheduleStoreCall(s *worldState, i int, v eventKind, does string) {
	n := *s
	n.workers[i].setNextStoreCall(v)
	m.emit(move{actor: int8(i), description: does}, n) //nolint:gosec // i < 3
}

// exploreLeaseRenewal explores a lease renewal by worker i, which can happen until the outcome is written. Failed
// renewals are not modeled, because they are equivalent to not renewing.
func (m *model) exploreLeaseRenewal(s *worldState, i int) {
	w := &s.workers[i]
	old := m.recordOf(s).lockedUntil < relativeTime(lease)
	// Only the owner renews, and only after part of the lease has elapsed. It does not renew while it is waiting for a
	// claim or a StartStep, or while it is releasing a claim whose handler never ran (neverStarted).
	if !w.isOwner || !old || w.stage == calling && (w.needsValidLease() || w.pendingEvent == neverStarted) {
		return
	}
	for _, c := range m.possibleSkews(s) {
		n := *s
		if rd := m.applyDecision(&n, renew, i, c); rd.write {
			n.workers[i].confirmedWriteAge = 0
			m.emit(storeCallMove(i, renew, rd, c), n)
		}
	}
}

// storeCallMove returns the move for a store call by worker i.
func storeCallMove(i int, v eventKind, rd ruleDecision, c clockSkew) move {
	return move{actor: int8(i), verb: v, result: rd.outcome, clock: c, broken: rd.broken} //nolint:gosec // i < 3
}

// movesBeforeStep explores the moves of a handler that is about to start a step.
func (m *model) movesBeforeStep(s *worldState, i int) {
	n := *s
	// A provider call must be recorded as a step before it is made. A transaction needs no step, because a crash rolls
	// back its effect.
	if m.Provider != Transaction {
		m.callStoreNow(&n, i, startStep)
	} else if n.workers[i].confirmedWriteAge < trusted {
		n.workers[i].stage = acting
		m.emit(move{actor: int8(i), description: "opens its transaction"}, n) //nolint:gosec // i < 3
	}
	if s.workers[i].confirmedWriteAge >= trusted { // The lease has expired, which cancels the handler's context.
		n = *s
		m.callStoreNow(&n, i, plainError)
		return
	}
	// The claim has already recorded this step's start. The worker calls the provider without another write, so it
	// would not notice a takeover.
	if s.workers[i].stepStarted {
		n = *s
		n.workers[i].stepStarted = false
		n.workers[i].stage = acting
		m.emit(move{actor: int8(i), description: "relies on its claim's step record"}, n) //nolint:gosec // i < 3
	}
	if s.faultsUsed.errors == m.Errors {
		return
	}
	// Make the handler's own code fail with each kind of error: plainError (the effect is unknown), drained (during
	// shutdown), notCommitted (no effect) and fail (permanent). The last three entries are wrapped in GiveUp.
	reports := [...]eventKind{plainError, drained, notCommitted, fail, lastPlainError, lastNotCommitted, lastDecline}
	for _, v := range reports {
		n = *s
		n.faultsUsed.errors++
		m.callStoreNow(&n, i, v)
	}
}

// startHandler starts worker i's handler after a successful claim, provided that the lease is still valid.
func (m *model) startHandler(s *worldState, i int) {
	w := &s.workers[i]
	w.confirmedWriteAge = w.callAge
	v, step := m.skipStoredSteps(m.recordOf(s))
	switch {
	case w.confirmedWriteAge >= trusted: // The lease expired before the response arrived, so release the claim.
		w.setNextStoreCall(neverStarted)
		return
	case v != startStep: // Earlier attempts finished all the steps, so only the outcome is left to write.
		w.setNextStoreCall(v)
		return
	case m.isJob() && m.Provider != Transaction: // A job records no step before its effect.
		w.stage = acting
	default:
		w.stage = running
		w.step = step
		// For a consumer.Call, the claim may already have marked the step as started, which saves a write.
		if rec := m.recordOf(s); rec.find(step).state == store.StepStarted {
			w.stepStarted = true
			w.key = rec.downstreamKey(step)
		}
	}
	w.pendingEvent = nothing
	w.callAge = 0
	w.hasUnconfirmedWrite = false
}

// callStore makes the store call that worker i is waiting on. Delaying it models a slow or retried call.
func (m *model) callStore(s *worldState, i int) {
	w := &s.workers[i]
	// The write was stored, but its response was lost. The worker retries and recognizes its own write, or gives up.
	if w.hasUnconfirmedWrite {
		n := *s
		m.handleStoreResponse(&n, i, ruleDecision{
			write: true, outcome: m.storeCallOutcome(s, w.pendingEvent), next: s.record,
		},
			noSkew)
		m.abandonClaim(s, i)
		return
	}
	// The original claim request is still in flight. The worker either resends it or gives up.
	if w.pendingClaimRecord != 0 && !w.orphaned {
		n := *s
		m.setRecord(&n, w.pendingClaimRecord, ownedByCaller, i)
		m.handleStoreResponse(&n, i, ruleDecision{write: true, outcome: outcome.Claimed, next: n.record}, noSkew)
		m.abandonClaim(s, i)
		return
	}
	for _, c := range m.possibleSkews(s) {
		n := *s
		if c == farOff { // A clock that is off by more than the rules tolerate counts as a fault.
			n.faultsUsed.clocks++
		}
		before := n
		rd := m.applyDecision(&n, w.pendingEvent, i, c)
		m.handleStoreResponse(&n, i, rd, c)
		if !rd.write || s.faultsUsed.calls == m.LostCalls {
			continue
		}
		lost := before
		lost.faultsUsed.calls++
		m.applyDecision(&lost, w.pendingEvent, i, c)
		lost.workers[i].hasUnconfirmedWrite = true
		mv := storeCallMove(i, w.pendingEvent, rd, c)
		mv.description = "gets no response, although its write succeeded"
		m.emit(mv, lost)
		// A successful claim may also be delayed before it is stored. The model tracks one such claim for each worker.
		if w.pendingEvent == claim && rd.outcome == outcome.Claimed && w.pendingClaimRecord == 0 {
			late := before
			late.faultsUsed.calls++
			l := &late.workers[i]
			l.pendingClaimRecord = rd.next
			l.claimExpectsRecord = m.hasLiveRecord(&late)
			const does = "gets no response to its claim, which is still in flight"
			m.emit(move{actor: int8(i), description: does, clock: c}, late) //nolint:gosec // i < 3
		}
	}
}

// hasLiveRecord reports whether an unexpired record is stored.
func (m *model) hasLiveRecord(s *worldState) bool {
	x := m.recordOf(s).expires
	return s.record != absent && (x == unset || x > 0)
}

// storeCallOutcome returns the outcome of a call whose write was applied. A claim may write without acquiring the
// lease: it can mark an interrupted attempt as unknown, back off after a repeated crash, or find the attempts
// exhausted.
func (m *model) storeCallOutcome(s *worldState, v eventKind) outcome.Outcome {
	state := m.recordOf(s).state
	switch {
	case v != claim:
		return outcome.Applied
	case state == store.StateInProgress:
		return outcome.Claimed
	case state == store.StateUnknown:
		return outcome.Unknown
	case m.recordOf(s).followsCrash:
		return outcome.NotAllowed
	}
	return outcome.Exhausted
}

// abandonClaim explores the moves in which worker i stops waiting for the store's response and withdraws its claim. The
// withdrawal is another store call, which may also fail.
func (m *model) abandonClaim(s *worldState, i int) {
	w := &s.workers[i]
	switch {
	case w.pendingEvent == startStep:
		m.returnFromHandler(s, i, plainError, notStarted, "gives up waiting for StartStep")
		return
	case w.pendingEvent != claim:
		return // An outcome write is retried until it succeeds or is rejected, or the process exits.
	}
	// The withdrawal carries the precondition of the unanswered claim, so that the rules can prevent the claim from
	// being applied later. The precondition is an outdated revision (withdrawBefore), the current one (withdrawKnown),
	// or no record (withdraw).
	v := withdrawBefore
	if w.pendingClaimRecord != 0 && w.claimExpectsRecord {
		v = withdrawKnown
	} else if w.pendingClaimRecord != 0 {
		v = withdraw
	}
	n := *s
	rd := m.applyDecision(&n, v, i, noSkew)
	n.workers[i].endDelivery()
	m.emit(storeCallMove(i, v, rd, noSkew), n)
	n = *s
	n.workers[i].endDelivery()
	m.emit(move{actor: int8(i), description: "abandons its claim but fails to withdraw it"}, n) //nolint:gosec // i < 3
}

// handleStoreResponse applies the store's response to a worker.
func (m *model) handleStoreResponse(s *worldState, i int, rd ruleDecision, c clockSkew) {
	w := &s.workers[i]
	mv := storeCallMove(i, w.pendingEvent, rd, c)
	switch {
	case w.pendingEvent == startStep:
		m.handleStepStarted(s, i, rd)
		if rd.outcome == outcome.NotAllowed {
			mv.broken |= NoneStranded // A correct handler was not allowed to start its step, so it is stuck.
		}
	case w.pendingEvent == claim && rd.outcome == outcome.Claimed:
		m.startHandler(s, i)
	case w.pendingEvent == claim && rd.outcome == outcome.Unknown && w.isOwner:
		// The claim succeeded, but before the worker found out, the attempt was mistaken for a crash and marked
		// unknown. The worker reports that its handler never ran.
		w.setNextStoreCall(neverStarted)
	default:
		w.endDelivery()
	}
	m.emit(mv, *s)
}

// handleStepStarted applies the store's response to a StartStep.
func (m *model) handleStepStarted(s *worldState, i int, rd ruleDecision) {
	w := &s.workers[i]
	applied := rd.outcome == outcome.Applied
	if applied && rd.write {
		w.confirmedWriteAge = min(w.confirmedWriteAge, w.callAge)
		w.previousStepUnsaved = false
	}
	// The worker must not call the provider if the step was refused, or if the response came after its lease expired.
	// Another worker may have taken over by then.
	if !applied || w.confirmedWriteAge >= trusted {
		w.setNextStoreCall(plainError)
		w.stepResult = notStarted
		return
	}
	w.stage = acting
	w.pendingEvent = nothing
	w.callAge = 0
	w.hasUnconfirmedWrite = false
	w.key = m.recordOf(s).downstreamKey(w.step)
	// A payout releases the reserved money if its transfer is declined. However, if an earlier request may have paid, a
	// rejection of this one proves nothing, and the step stays in doubt. Like the real worker, the model asks the rules
	// which case applies. It does so with a dry run of a lease renewal that reports a decline.
	if m.Payout {
		rejected := m.cache.decideWithStepProgress(workerStepReport{step: w.step, stepResult: declined}, s.record,
			renew, true,
			noSkew)
		w.mayDecline = m.cache.shapes[rejected.next].find(w.step).state == store.StepDeclined
	}
}

// deliverLateCalls delivers the calls that were in flight when worker i stopped waiting.
func (m *model) deliverLateCalls(s *worldState, i int) {
	w := &s.workers[i]
	if w.pendingClaimRecord != 0 {
		n := *s
		waits := !w.orphaned // If the worker died or gave up, the claim is stored with a token that nobody holds.
		record := w.pendingClaimRecord
		m.setRecord(&n, record, ownedByNobody, i)
		if waits {
			n.setOwner(i)
			n.workers[i].hasUnconfirmedWrite = true
		}
		m.emit(move{actor: theNetwork, description: "a claim arrives late"}, n)
	}
	if w.late { // A provider request timed out at the worker but is still in flight.
		n := *s
		// The request takes effect unless a reconciler has voided its key in the meantime or the provider recognizes it
		// as a duplicate.
		n.bank[w.lateStep].executeUnlessVoid(m.Provider, w.lateKey)
		l := &n.workers[i]
		l.late = false
		l.lateStep = 0
		l.lateKey = 0
		l.lateRequestAge = 0
		m.emit(move{actor: theProvider, description: "executes a delayed request"}, n)
	}
}
