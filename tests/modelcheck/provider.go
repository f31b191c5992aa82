package modelcheck

// This file models the payment provider for the model checker: a request may succeed, be rejected, time out or arrive
// late. Each step of a handler sends an idempotency key, its downstream key. A reconciler may void that key: the
// provider then rejects it forever, so that a late request cannot pay. The retry uses the next generation of the key.
//
// The calls to returnFromHandler pass the handler's error followed by the step's outcome. A decline, such as a declined
// card, is final, so the error is fail unless a payout continues with its compensating step. Any other rejection means
// that the request had no effect and may be retried, so the error is notCommitted (lastNotCommitted if the handler
// gives up) and the outcome is notStarted or newKey. After a plainError, it is unknown whether the request had an
// effect.

// A providerModel counts the effects of each step.
type providerModel [stepCount]providerStepState

type providerStepState struct {
	effects    uint8 // number of effects, capped at 2
	knownKeys  uint8 // bit set of executed keys that the provider will deduplicate
	voidedKeys uint8 // bit set of keys that the provider permanently rejects
}

// A downstreamKeyID identifies one of a step's downstream keys. Its value is the key's generation, plus perEpoch if the
// step requested a new key after a rejection.
type downstreamKeyID uint8

const perEpoch = 4

func (k downstreamKeyID) bitMask() uint8 { return 1 << k }

// olderGenerationsMask returns the bit set of keys from generations before k's.
func (k downstreamKeyID) olderGenerationsMask() uint8 {
	return k.bitMask() - (k - k%perEpoch).bitMask()
}

// executeUnlessVoid executes or deduplicates a request with the given key. It returns false if the key has been voided.
func (s *providerStepState) executeUnlessVoid(kind ProviderKind, key downstreamKeyID) bool {
	switch {
	case s.voidedKeys&key.bitMask() != 0:
		return false
	case s.knownKeys&key.bitMask() != 0:
		return true
	case kind == HonorsKeys || kind == ForgetsKeys:
		s.knownKeys |= key.bitMask()
	}
	s.effects = min(s.effects+1, 2)
	return true
}

// callProvider emits one successor state for each possible outcome of worker i's provider request.
func (m *model) callProvider(s *worldState, i int) {
	w := &s.workers[i]
	done := *s
	if !done.bank[w.step].executeUnlessVoid(m.Provider, w.key) {
		m.returnFromHandler(s, i, notCommitted, notStarted, "is rejected by the provider because its key is void")
		return
	}
	m.continueAfterStep(&done, i, stepCompleted, "performs its effect")
	// Inject provider errors up to the scenario's limit. Skip them if the provider has already executed this key,
	// because it would replay the successful response.
	if s.faultsUsed.errors < m.Errors && s.bank[w.step].knownKeys&w.key.bitMask() == 0 {
		m.exploreProviderErrors(*s, i)
	}
	if s.faultsUsed.requests == m.BadRequests {
		return
	}
	done.faultsUsed.requests++
	// A handler may report a timeout as an ordinary error, as one that ends the retries, or as an unknown outcome.
	m.returnFromHandler(&done, i, plainError, timedOut, "performs its effect but gets a timeout")
	m.returnFromHandler(&done, i, lastPlainError, timedOut, "performs its effect, gets a timeout, and gives up")
	m.returnFromHandler(&done, i, markUnknown, timedOut, "performs its effect but gets a timeout")
	lost := *s
	lost.faultsUsed.requests++
	m.returnFromHandler(&lost, i, plainError, timedOut, "gets a timeout because its request was lost")
	if !m.isJob() { // A step that drops its error reports the same result whether or not the provider paid.
		m.returnFromHandler(&done, i, unclearResult, timedOut, "performs its effect but returns no id")
		m.returnFromHandler(&lost, i, unclearResult, timedOut, "drops the error of a lost request")
	}
	if l := &lost.workers[i]; !w.late { // The model tracks one delayed request for each worker.
		l.late = true
		l.lateStep = w.step
		l.lateKey = w.key
		l.lateRequestAge = 0
		m.returnFromHandler(&lost, i, plainError, timedOut, "gets a timeout while its request is in flight")
		m.returnFromHandler(&lost, i, markUnknown, timedOut, "gets a timeout while its request is in flight")
	}
}

// exploreProviderErrors tries each way in which the provider can reject a request.
func (m *model) exploreProviderErrors(s worldState, i int) {
	w := &s.workers[i]
	s.faultsUsed.errors++
	// A payout may continue with its compensating step only if the decline is final, meaning that no earlier request
	// for this step can have paid (mayDecline). Otherwise the handler returns a permanent error.
	if w.mayDecline {
		m.continueAfterStep(&s, i, declined, "is declined by the provider")
	} else {
		m.returnFromHandler(&s, i, fail, declined, "is declined by the provider")
	}
	m.returnFromHandler(&s, i, notCommitted, notStarted, "finds the provider unavailable")
	m.returnFromHandler(&s, i, lastNotCommitted, notStarted, "finds the provider unavailable, and gives up")
	if m.Payout && w.key < perEpoch { // A step asks for a new key only once, which keeps the search finite.
		m.returnFromHandler(&s, i, notCommitted, newKey, "is rejected by the provider, and asks for a new key")
	}
}

// lastEffectHappened reports whether the handler's last effect has happened. A payout reserves money, and then
// transfers it or releases the hold. The other handlers have only the first effect.
func (m *model) lastEffectHappened(s *worldState) bool {
	p := &s.bank
	return p[reserve].effects > 0 && (!m.Payout || p[transfer].effects+p[releaseHold].effects > 0)
}

// hasUnrecordedEffect reports whether a step took effect, but is not recorded as completed.
func (m *model) hasUnrecordedEffect(s *worldState, step stepID) bool {
	return s.bank[step].effects > 0 && !m.recordOf(s).find(step).isCompleted()
}
