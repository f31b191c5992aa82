package modelcheck

import "github.com/claimonce/claimonce/store"

// This file models the reconcilers and operators that resolve unknown outcomes. A reconciler locks (takes) the record,
// asks the provider whether the interrupted step took effect, and writes the result. If the provider supports it, the
// reconciler first voids the step's idempotency keys so that a late request is rejected. An operator resolves the
// record by hand or overrides it to allow a retry.
//
// Each move copies the state s to n and emits n along with any invariants that the move violated. applyDecision runs
// the real rules with the caller's clock. More clock skew than the rules tolerate (farOff) counts as a fault.

// reconcilerMoves explores the next moves of reconciler j: lock the record, query the provider, write the resolution,
// or stop.
func (m *model) reconcilerMoves(s *worldState, j int) {
	r := &s.reconcilers[j]
	if r.stage != free {
		n := *s
		n.reconcilers[j] = reconcilerState{}
		m.emit(move{actor: theReconciler, description: "stops"}, n)
	}
	switch r.stage {
	case free:
		m.exploreBeginReconcile(s, j)
	case taken:
		m.exploreProviderLookup(s, j)
	case lookedUp:
		if !r.current {
			return // The record has changed since it was locked, so the conditional write would fail.
		}
		for _, v := range m.possibleResolutions(r) {
			n := *s
			decided := m.applyDecision(&n, v, noWorker, noSkew)
			n.reconcilers[j] = reconcilerState{}
			m.emit(move{actor: theReconciler, verb: v, result: decided.outcome, broken: decided.broken}, n)
		}
	}
}

// possibleResolutions returns the resolutions that a reconciler may write after its lookup. Finding the effect
// completes the operation only if the handler consists of that single call. Any other handler with steps must run again
// to execute its remaining code.
func (m *model) possibleResolutions(r *reconcilerState) []eventKind {
	switch {
	case r.found && m.isJob(): // A reconciler can confirm only a step. A job has none, so an operator completes it.
		return []eventKind{operatorCompleted}
	case r.found && !m.Payout && !m.OneStep: // The handler is a consumer.Call, with no code after its step.
		return []eventKind{resolveCompleted}
	case r.found:
		return []eventKind{resolveHappened}
	case m.Provider == VoidsKeys: // No late request can pay any more, so it is also safe to fail the operation.
		return []eventKind{voidRetryable, resolveFailed}
	}
	return []eventKind{resolveRetryable}
}

func (m *model) exploreBeginReconcile(s *worldState, j int) {
	// The scenario limits how many times reconcilers lock the record and whether two can run concurrently.
	if s.faultsUsed.reconciliations == m.Reconciliations || m.Reconcilers == 1 && s.reconcilers[1-j].stage != free {
		return
	}
	v := beginReconcile
	if m.Provider == VoidsKeys {
		v = beginReconcileVoiding
	}
	for _, c := range m.possibleSkews(s) {
		n := *s
		decided := m.applyDecision(&n, v, noWorker, c)
		if !decided.write {
			continue
		}
		n.faultsUsed.reconciliations++
		n.faultsUsed.clocks += boolToInt(c == farOff)
		rec := m.recordOf(&n)
		// The write may only have flagged the record for attention. Proceed to a lookup if the outcome is unknown and
		// the reconciler can tell which provider call was interrupted: the record names it, or the handler makes just
		// one call.
		if step, named := rec.interruptedStep(); rec.state == store.StateUnknown && (named || !m.Payout) {
			n.reconcilers[j] = reconcilerState{
				stage: taken, current: true, step: step, voidKeyLimit: rec.downstreamKey(step),
			}
		}
		m.emit(move{actor: theReconciler, verb: v, result: decided.outcome, clock: c, broken: decided.broken}, n)
	}
}

func (m *model) exploreProviderLookup(s *worldState, j int) {
	r := &s.reconcilers[j]
	for _, c := range m.possibleSkews(s) {
		// The reconciler waits long enough for in-flight requests to arrive. If the record has changed since it was
		// locked (!current), the reconciler does not see the new timestamps, so the model lets it query at any time.
		if r.current && !m.cache.mayLookUpAtProvider(s.record, c) {
			continue
		}
		n := *s
		n.faultsUsed.clocks += boolToInt(c == farOff)
		does := "asks the provider"
		if m.Provider == VoidsKeys {
			n.bank[r.step].voidedKeys |= r.voidKeyLimit.olderGenerationsMask()
			does = "voids the older keys at the provider"
		}
		b := &n.reconcilers[j]
		b.stage = lookedUp
		b.found = s.bank[r.step].effects > 0
		if b.found {
			does += ": it took effect"
		} else {
			does += ": no effect"
		}
		m.emit(move{actor: theReconciler, description: does, clock: c}, n)
		return // It is enough to explore the first clock skew that permits the lookup.
	}
}

// operatorMoves explores an operator's moves: overriding the record, or resolving it correctly after waiting as long as
// a reconciler would.
func (m *model) operatorMoves(s *worldState) {
	if s.faultsUsed.operatorActions == m.OperatorActions {
		return
	}
	rec := m.recordOf(s)
	if rec.state == store.StateCompleted { // The rules must protect a completed record from operator mistakes.
		m.exploreOperatorActions(s, operatorRetryable, operatorTerminated, operatorFailed, overrideAllowRetry)
		return
	}
	if rec.state == store.StateFailed || rec.state == store.StateRetryable && rec.doubt == store.UnknownEffectNone &&
		!rec.isPartlyCompleted() {
		// The record shows that nothing took effect, so the operator terminates the operation without checking with the
		// provider.
		m.exploreOperatorActions(s, operatorTerminated)
	}
	unrecorded := m.hasUnrecordedEffect(s, reserve) || m.hasUnrecordedEffect(s, transfer) ||
		m.hasUnrecordedEffect(s, releaseHold)
	// The operator checks with the provider after waiting long enough for in-flight requests to arrive. A retryable
	// record may no longer have the timestamps that determine this delay, so in that case the model requires that
	// nothing is in flight.
	if m.cache.mayLookUpAtProvider(s.record, noSkew) && (rec.state != store.StateRetryable || !s.hasCallInFlight()) {
		if m.lastEffectHappened(s) {
			m.exploreOperatorActions(s, operatorCompleted)
		} else if !unrecorded { // Every effect is recorded, so the operator can confirm that nothing else happened.
			m.exploreOperatorActions(s, operatorRetryable, operatorTerminated, operatorFailed)
		}
		// The interrupted step of a multi-step handler took effect. The operator records that, so a retry skips it.
		if step, ok := rec.interruptedStep(); ok && m.Payout && m.hasUnrecordedEffect(s, step) {
			m.exploreOperatorActions(s, operatorHappened)
		}
	}
	if !s.isIdle() { // An override while a worker is running is at the operator's own risk.
		return
	}
	if m.Payout && unrecorded {
		return // Overriding a payout whose interrupted step took effect is also at the operator's own risk.
	}
	again := *s
	for step := range renamed { // Visit every step except the pseudo-step "renamed".
		if m.hasUnrecordedEffect(s, step) {
			again.bank[step].effects = 0 // The operator intends to repeat this step, but not the completed ones.
		}
	}
	m.exploreOperatorActions(&again, overrideAllowRetry)
}

func (m *model) exploreOperatorActions(s *worldState, verbs ...eventKind) {
	for _, v := range verbs {
		n := *s
		decided := m.applyDecision(&n, v, noWorker, noSkew)
		if !decided.write {
			continue
		}
		n.faultsUsed.operatorActions++
		// The decision may give all steps new idempotency keys, which the provider has neither seen nor voided. The
		// model simulates this by making the provider forget the old keys.
		for step := 0; decided.newKeys && step < stepCount; step++ {
			n.bank[step].knownKeys = 0
			n.bank[step].voidedKeys = 0
		}
		m.emit(move{actor: theOperator, verb: v, result: decided.outcome, broken: decided.broken}, n)
	}
}
