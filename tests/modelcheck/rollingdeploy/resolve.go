package rollingdeploy

import (
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file gives the model checker for rolling deploys the moves of reconcilers and operators. They resolve an
// operation whose step was interrupted, perhaps under another version of the program. The real state machine (the
// rules) must reject each resolution that would skip handler code, or repeat a protected effect: a payment whose
// recovery has promised "at most once".

// reconcilerMoves lets the reconciler of a version lock (take) the record, ask the provider, and resolve it.
//
// It is bolder than the real one, so that the rules alone must stop it: it tries to take every record for whose step
// it has a lookup function, and to complete every operation whose step it finds. Nothing happens between its take and
// its resolution, because any write would discard the resolution.
func (m *model) reconcilerMoves(s worldState, taking hashableRuleEvent) {
	v, rec := m.Versions[taking.version], m.entries[s.record]
	// A lookup needs an interrupted step, and lookup functions in both this version and the one that claimed last.
	if !v.Recovery.hasLookups() || !rec.AwaitsLookup() {
		return
	}
	stepRecord, _ := rec.InterruptedStep()
	asked := stepNamed(stepRecord.Name)
	// A retry under the same key is safe only while the provider remembers that key, and nobody has replaced it.
	forgotten := v.Recovery.reliesOnKey(asked) &&
		(fixedNow().After(stepRecord.StartedAt.Add(keyTTL)) || rec.Downstream.VoidGeneration > 0)
	if !v.hasStep(asked) || forgotten {
		return
	}
	did, s := m.nextState(s, taking)
	if did.outcome != outcome.Applied {
		return
	}
	rec = m.entries[s.record]
	m.emit(did, m.afterReconcilerCrash(s))
	if rec.Reconcile.Owner == reconcileOwner { // Otherwise it has only flagged the record for attention.
		m.exploreResolutions(s, taking.version, asked)
	}
}

// exploreResolutions tries the resolutions of a reconciler that has taken the record.
func (m *model) exploreResolutions(s worldState, version uint8, asked stepID) {
	v := m.Versions[version]
	resolution := func(how eventKind) { m.applyIfAllowed(s, hashableRuleEvent{kind: how, version: version}) }
	if v.Recovery.reliesOnKey(asked) { // The provider deduplicates this step, so a retry replaces the lookup.
		resolution(retryWithSameKey)
		return
	}
	// A reconciler may complete only a consumer.Call, which has no code after its single step. That is checked even if
	// the lookup function finds nothing now, because a late request could change its result. The Call's step is the
	// refund. A protected booking shows that another version began work that the Call lacks.
	whole := s.lastKind == store.HandlerCall && asked == refund && !s.accounts[booking].protected
	did, next := m.nextState(s, hashableRuleEvent{kind: lookupFoundLastStep, version: version})
	if did.outcome == outcome.Applied && !whole {
		did.brokenInvariant = NoCodeSkipped
		m.emit(did, next)
	}
	if m.lookupFindsEffect(s, v, asked) {
		resolution(lookupFoundStep)
		resolution(lookupFoundLastStep)
	} else {
		resolution(lookupFoundNothing)
		resolution(voidedAndFailed) // The rules reject it, unless the key was blocked at the provider.
	}
}

// afterReconcilerCrash is the state after a reconciler has locked the record and died: the lock stays, but nobody holds
// its token.
func (m *model) afterReconcilerCrash(s worldState) worldState {
	rec := m.entries[s.record]
	if rec.withoutReconciler == 0 {
		left := rec.Clone()
		left.Reconcile.Owner = strings.Replace(left.Reconcile.Owner, reconcileOwner, nobody, 1)
		rec.withoutReconciler = m.internRecord(left)
	}
	s.record = rec.withoutReconciler
	return s
}

// lookupFindsEffect asks the version's provider about each key that the step has had.
func (m *model) lookupFindsEffect(s worldState, v Version, asked stepID) bool {
	keys := m.entries[s.record].DownstreamKeys(asked.String())
	if v.Recovery == Void { // Taking the record has made a new key for the next attempt. No request has used it.
		keys = keys[1:]
	}
	return slices.ContainsFunc(keys, func(key string) bool {
		return s.accounts[asked.effect()].isFoundByLookup(v.Provider, m.internKey(key))
	})
}

// operatorMoves tries what an operator can do. The operator sees all effects at all providers, and resolves truthfully.
func (m *model) operatorMoves(s worldState) {
	rec := m.entries[s.record]
	if rec.State == store.StateCompleted { // The rules alone must stop an operator who is wrong.
		for _, v := range []eventKind{operatorRetryable, terminate, allowRetry} {
			m.applyIfAllowed(s, hashableRuleEvent{kind: v})
		}
		return
	}
	m.terminateWithoutChecking(s)
	unrecorded := func(e effectKind) bool {
		spared := slices.ContainsFunc(rec.Steps, func(stepRecord store.Step) bool {
			return stepRecord.State == store.StepCompleted && stepNamed(stepRecord.Name).effect() == e
		})
		return s.accounts[e].happened && !spared
	}
	// A retry would repeat a payment that the record does not show, so a careful operator allows none.
	hidden := unrecorded(refunding) || unrecorded(booking)
	if !hidden {
		m.emitEventMove(s, hashableRuleEvent{kind: operatorRetryable})
		m.emitEventMove(s, hashableRuleEvent{kind: terminate})
	}
	// The interrupted step took effect. The operator records that, so that a retry skips it.
	if stepRecord, ok := rec.InterruptedStep(); ok && unrecorded(stepNamed(stepRecord.Name).effect()) {
		m.emitEventMove(s, hashableRuleEvent{kind: operatorCompletedStep})
	}
	if s.accounts[refunding].happened {
		m.emitEventMove(s, hashableRuleEvent{kind: operatorCompleted})
	}
	if s.overrides == m.Overrides { // The scenario permits no further allow-retry.
		return
	}
	s.overrides++
	// Two cases allow a retry despite an unrecorded effect: the operation has ended and no effect was protected, or the
	// scenario tests a careless operator (BlindRetry).
	harmless := rec.Terminal() && !s.hasProtectedEffect()
	if !hidden || harmless || m.Risk == BlindRetry {
		m.allowRetry(s)
	}
}

// applyIfAllowed makes a move, unless the rules reject it.
func (m *model) applyIfAllowed(s worldState, e hashableRuleEvent) {
	if did, next := m.nextState(s, e); did.outcome == outcome.Applied {
		m.emit(did, next)
	}
}

// allowRetry lets the operation run again. If the rules have rejected a handler because it may lack the steps that were
// started, the operator thereby confirms that it has them.
func (m *model) allowRetry(s worldState) {
	s.retryAllowed = s.retryAllowed || rules.WasPlainHandlerRejected(&m.entries[s.record].Record)
	m.applyIfAllowed(s, hashableRuleEvent{kind: allowRetry})
}

// terminateWithoutChecking ends the operation permanently, so that a corrected request can follow under a new key. The
// operator has not asked the provider, and relies on the record.
func (m *model) terminateWithoutChecking(s worldState) {
	did, next := m.nextState(s, hashableRuleEvent{kind: terminate})
	// With a ProviderCheckReason, the real command demands a check at the provider, so this operator cannot go on.
	if did.outcome != outcome.Applied || triage.ProviderCheckReason(m.entries[s.record].Record) != "" {
		return
	}
	if s.hasProtectedEffect() { // The corrected request would repeat it.
		did.brokenInvariant = CorrectionIsSafe
	}
	m.emit(did, next)
}
