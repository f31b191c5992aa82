package rollingdeploy

import "time"

// A providerEffectState is what the providers know about one effect, such as a refund. The model checker uses it to
// detect a double payment when different versions of a program retry the same operation.
//
// The provider deduplicates two requests only if both send the key as an idempotency key. A lookup function finds a
// request only if it sent the key as a searchable reference. Neither mechanism works across providers.
type providerEffectState struct {
	happened bool
	// protected is true if the effect happened under a recovery strategy that guarantees not to repeat it. AtLeastOnce
	// gives no such guarantee, and strategies that use a downstream key cover only requests made inside a dedupe.Step.
	protected bool
	provider  uint8
	step      stepID
	key       downstreamKeyID
	keyUse    downstreamKeyUse
	old       bool // the key has already aged by someHours
	// unchecked is true if the effect happened under AtLeastOnce, and nobody has chosen to repeat it. It is not
	// protected, but a version with any other recovery strategy must not repeat it.
	unchecked bool
}

// acceptRepeats allows any version to repeat the effects that happened under AtLeastOnce.
func (s *worldState) acceptRepeats() {
	for i := range s.accounts {
		s.accounts[i].unchecked = false
	}
}

// A seenKey is an idempotency key that the provider received in a request without an effect. The provider runs a later
// request with that key, but still counts the key's lifetime from the first.
type seenKey struct {
	remembered bool
	key        downstreamKeyID
	old        bool // the key has already aged by someHours
}

// agedBy is the counterpart of [providerEffectState.expireKey].
func (k seenKey) agedBy(span time.Duration) seenKey {
	switch {
	case !k.remembered, span == aWhile:
		return k
	case span == someHours && !k.old:
		k.old = true
		return k
	}
	return seenKey{}
}

// A downstreamKeyUse describes how a request passed its key to the provider.
type downstreamKeyUse uint8

const (
	unused downstreamKeyUse = iota // no key was sent, or the provider has forgotten it
	asIdempotencyKey
	asReference
)

// effectStateAfterRequest returns what the provider would know if it executed version v's request.
func effectStateAfterRequest(v Version, s stepID, key downstreamKeyID) providerEffectState {
	a := providerEffectState{happened: true, protected: true, provider: v.Provider, step: s, key: key}
	switch {
	case v.Recovery == AtMostOnce: // AtMostOnce protects the whole handler and needs no key.
		return providerEffectState{happened: true, protected: true}
	case v.Recovery == AtLeastOnce, s == noStep: // There is no guarantee against a repeat.
		return providerEffectState{happened: true}
	case v.Recovery.reliesOnKey(s): // The provider is expected to deduplicate retries of this step.
		a.keyUse = asIdempotencyKey
	default:
		a.keyUse = asReference
	}
	return a
}

// executeAndDetectRepeat executes the request and reports whether it repeated a protected effect.
func (s *providerEffectState) executeAndDetectRepeat(request providerEffectState) (repeated bool) {
	sameKey := s.provider == request.provider && s.key == request.key
	if sameKey && s.keyUse == asIdempotencyKey && request.keyUse == asIdempotencyKey {
		return false
	}
	repeated = s.protected || s.unchecked && request.protected
	*s = request
	return repeated
}

// expireKey advances the provider's clock by span. The provider forgets an idempotency key after one jump of aDay or
// two jumps of someHours. Jumps of aWhile are ignored. A retry with an expired key repeats the effect.
func (s *providerEffectState) expireKey(span time.Duration) {
	switch {
	case s.keyUse != asIdempotencyKey, span == aWhile:
	case span == someHours && !s.old:
		s.old = true
	default:
		*s = providerEffectState{happened: true, protected: true}
	}
}

// isFoundByLookup reports whether a search for key at the given provider would find the effect.
func (s *providerEffectState) isFoundByLookup(provider uint8, key downstreamKeyID) bool {
	return s.keyUse == asReference && s.provider == provider && s.key == key
}
