package modelcheck

import (
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file models one delivery for the model checker. A worker claims the key, records the start of each step, makes
// the call, and stores the outcome. A write may lose its response, a claim may arrive late, and the worker may die.
// Each possibility is a move: it changes a copy of the state, and passes that to m.emit.
//
// A claim lasts for a lease. The worker starts a provider call only while its last confirmed write is younger than
// trusted, the lease's length, because another worker may take over later.
//
// A worker is idle, calling (the store), running (its handler, before a step) or acting (past its last lease check, and
// about to have its effect). s.faultsUsed counts each kind of fault, up to the scenario's limit, such as m.Crashes.

// workerMoves tries the next moves of worker i.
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
		m.emit(move{actor: int8(i), description: "dies"}, n) //nolint:gosec // one of three
	}
	m.exploreLeaseRenewal(s, i)
}

// setNextStoreCall sets the worker's next store call. It zeroes the fields that no longer matter, so that the search
// sees equivalent states as one. The lease's age matters only after a claim or a StartStep.
func (w *workerState) setNextStoreCall(v eventKind) {
	if w.stepStarted && v != startStep {
		w.stepResult = notStarted // The handler has returned before its step.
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

// needsValidLease reports whether the worker may still have an effect, so that the age of its lease matters.
func (w *workerState) needsValidLease() bool {
	return w.stage != calling || w.pendingEvent == claim || w.pendingEvent == startStep
}

// callStoreNow makes a call at once. Delaying it would reach no new state.
func (m *model) callStoreNow(s *worldState, i int, v eventKind) {
	s.workers[i].setNextStoreCall(v)
	m.callStore(s, i)
}

// scheduleStoreCall sets the store call that worker i makes next.
func (m *model) scheduleStoreCall(s *worldState, i int, v eventKind, does string) {
	n := *s
	n.workers[i].setNextStoreCall(v)
	m.emit(move{actor: int8(i), description: does}, n) //nolint:gosec // one of three
}

// exploreLeaseRenewal renews the lease until the outcome is written. A failed renewal is the same as none.
func (m *model) exploreLeaseRenewal(s *worldState, i int) {
	w := &s.workers[i]
	old := m.recordOf(s).lockedUntil < relativeTime(lease)
	// Only the owner renews, and only once some of the lease has passed. It does not while it waits for a claim or a
	// StartStep, or while it gives back a claim whose handler never ran (neverStarted).
	if !w.isOwner || !old || w.stage == calling && (w.needsValidLease() || w.pendingEvent == neverStarted) {
		return
	}
	for _, c := range m.possibleSkews(s) {
		n := *s
		if a := m.applyDecision(&n, renew, i, c); a.write {
			n.workers[i].confirmedWriteAge = 0
			m.emit(storeCallMove(i, renew, a, c), n)
		}
	}
}

// storeCallMove describes a store call of worker i.
func storeCallMove(i int, v eventKind, a ruleDecision, c clockSkew) move {
	return move{actor: int8(i), verb: v, result: a.outcome, clock: c, broken: a.broken} //nolint:gosec // one of three
}

// movesBeforeStep tries the moves of a handler before a step.
func (m *model) movesBeforeStep(s *worldState, i int) {
	n := *s
	// A provider call is recorded first. A transaction needs no step, because a crash rolls its effect back.
	if m.Provider != Transaction {
		m.callStoreNow(&n, i, startStep)
	} else if n.workers[i].confirmedWriteAge < trusted {
		n.workers[i].stage = acting
		m.emit(move{actor: int8(i), description: "opens its transaction"}, n) //nolint:gosec // one of three
	}
	if s.workers[i].confirmedWriteAge >= trusted { // its context has ended
		n = *s
		m.callStoreNow(&n, i, plainError)
		return
	}
	// The claim has already recorded this step's start. The worker goes to the provider without another write, so it
	// would not notice a takeover.
	if s.workers[i].stepStarted {
		n = *s
		n.workers[i].stepStarted = false
		n.workers[i].stage = acting
		m.emit(move{actor: int8(i), description: "relies on its claim's step record"}, n) //nolint:gosec // one of three
	}
	if s.faultsUsed.errors == m.Errors {
		return
	}
	// The handler's own code fails, with each kind of error. plainError leaves open whether there was an effect,
	// drained comes during shutdown, notCommitted denies an effect, and fail is permanent. The last three give up.
	reports := [...]eventKind{plainError, drained, notCommitted, fail, lastPlainError, lastNotCommitted, lastDecline}
	for _, v := range reports {
		n = *s
		n.faultsUsed.errors++
		m.callStoreNow(&n, i, v)
	}
}

// startHandler starts a winning worker's handler, if its lease can still be trusted.
func (m *model) startHandler(s *worldState, i int) {
	w := &s.workers[i]
	w.confirmedWriteAge = w.callAge
	v, step := m.skipStoredSteps(m.recordOf(s))
	switch {
	case w.confirmedWriteAge >= trusted: // The claim's response took a whole lease, so the worker gives it back.
		w.setNextStoreCall(neverStarted)
		return
	case v != startStep: // Earlier attempts have ended all the steps to run. Only the outcome is left to write.
		w.setNextStoreCall(v)
		return
	case m.isJob() && m.Provider != Transaction: // A job records no step before its effect.
		w.stage = acting
	default:
		w.stage = running
		w.step = step
		// The claim of a single-call handler may also record the step's start, to save a write.
		if x := m.recordOf(s); x.find(step).state == store.StepStarted {
			w.stepStarted = true
			w.key = x.downstreamKey(step)
		}
	}
	w.pendingEvent = nothing
	w.callAge = 0
	w.hasUnconfirmedWrite = false
}

// callStore makes the store call that worker i waits for. Delaying it models a slow or retried call.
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
	// The claim's first try is still in flight. The worker's retry stores the same record, or the worker gives up.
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
		a := m.applyDecision(&n, w.pendingEvent, i, c)
		m.handleStoreResponse(&n, i, a, c)
		if !a.write || s.faultsUsed.calls == m.LostCalls {
			continue
		}
		lost := before
		lost.faultsUsed.calls++
		m.applyDecision(&lost, w.pendingEvent, i, c)
		lost.workers[i].hasUnconfirmedWrite = true
		d := storeCallMove(i, w.pendingEvent, a, c)
		d.description = "gets no response, though it was written"
		m.emit(d, lost)
		// A winning claim may also be delayed before it is stored. The model tracks one such claim for each worker.
		if w.pendingEvent == claim && a.outcome == outcome.Claimed && w.pendingClaimRecord == 0 {
			late := before
			late.faultsUsed.calls++
			l := &late.workers[i]
			l.pendingClaimRecord = a.next
			l.claimExpectsRecord = m.hasLiveRecord(&late)
			const does = "gets no response to its claim, which is still on its way"
			m.emit(move{actor: int8(i), description: does, clock: c}, late) //nolint:gosec // one of three
		}
	}
}

// hasLiveRecord reports whether an unexpired record is stored.
func (m *model) hasLiveRecord(s *worldState) bool {
	x := m.recordOf(s).expires
	return s.record != absent && (x == unset || x > 0)
}

// storeCallOutcome returns the outcome of a call that landed. A claim may write without winning: it can mark an
// interrupted attempt as unknown (Pending), back off after a repeated crash, or find the attempts used up.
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

// abandonClaim lets a worker stop waiting for the store's response, and withdraw its claim. That takes one more call,
// which may fail too.
func (m *model) abandonClaim(s *worldState, i int) {
	w := &s.workers[i]
	switch {
	case w.pendingEvent == startStep:
		m.returnFromHandler(s, i, plainError, notStarted, "gives up waiting for StartStep")
		return
	case w.pendingEvent != claim:
		return // an outcome is tried until it lands, is rejected, or the process ends
	}
	// The withdrawal names the condition of the unanswered claim, so that the rules can keep it from landing later: an
	// outdated revision (withdrawBefore), the current one (withdrawKnown), or no record (withdraw).
	v := withdrawBefore
	if w.pendingClaimRecord != 0 && w.claimExpectsRecord {
		v = withdrawKnown
	} else if w.pendingClaimRecord != 0 {
		v = withdraw
	}
	n := *s
	a := m.applyDecision(&n, v, i, noSkew)
	n.workers[i].endDelivery()
	m.emit(storeCallMove(i, v, a, noSkew), n)
	n = *s
	n.workers[i].endDelivery()
	m.emit(move{actor: int8(i), description: "gives up its claim, and cannot say so"}, n) //nolint:gosec // one of three
}

// handleStoreResponse applies the store's response to a worker.
func (m *model) handleStoreResponse(s *worldState, i int, a ruleDecision, c clockSkew) {
	w := &s.workers[i]
	d := storeCallMove(i, w.pendingEvent, a, c)
	switch {
	case w.pendingEvent == startStep:
		m.handleStepStarted(s, i, a)
		if a.outcome == outcome.NotAllowed {
			d.broken |= NoneStranded // An invariant is broken: a correct handler is denied its step, and is stuck.
		}
	case w.pendingEvent == claim && a.outcome == outcome.Claimed:
		m.startHandler(s, i)
	case w.pendingEvent == claim && a.outcome == outcome.Unknown && w.isOwner:
		// Its claim had won, but was taken for a crash and marked unknown before the worker learned that. The worker
		// reports that its handler never ran.
		w.setNextStoreCall(neverStarted)
	default:
		w.endDelivery()
	}
	m.emit(d, *s)
}

// handleStepStarted applies the store's response to a StartStep.
func (m *model) handleStepStarted(s *worldState, i int, a ruleDecision) {
	w := &s.workers[i]
	applied := a.outcome == outcome.Applied
	if applied && a.write {
		w.confirmedWriteAge = min(w.confirmedWriteAge, w.callAge)
		w.previousStepUnsaved = false
	}
	// The worker must not call the provider if the step was refused, or if the response came after its lease ended.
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
	// A payout releases the reserved money if its transfer is declined. But if an earlier request may have paid, the
	// provider's refusal of this one proves nothing, and the step stays in doubt. Like the real worker, ask the rules
	// how they would record a refusal. The trial renewal only carries that report; shapes holds the records by id.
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
		waits := !w.orphaned // If the worker has died or given up, the claim lands with a token that nobody holds.
		record := w.pendingClaimRecord
		m.setRecord(&n, record, ownedByNobody, i)
		if waits {
			n.setOwner(i)
			n.workers[i].hasUnconfirmedWrite = true
		}
		m.emit(move{actor: theNetwork, description: "a claim arrives late"}, n)
	}
	if w.late { // A provider request has timed out for the worker, but is still on its way.
		n := *s
		// It pays, unless a reconciler has meanwhile had the provider block (void) its key, or the provider recognizes
		// the key as a repeat.
		n.bank[w.lateStep].executeUnlessVoid(m.Provider, w.lateKey)
		l := &n.workers[i]
		l.late = false
		l.lateStep = 0
		l.lateKey = 0
		l.lateRequestAge = 0
		m.emit(move{actor: theProvider, description: "executes a request that came late"}, n)
	}
}
