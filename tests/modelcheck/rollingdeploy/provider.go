package rollingdeploy

import "time"

// A providerEffectState is what the providers know about one effect, such as a refund. The model checker uses it to
// detect a double payment when different versions of a program retry the same operation.
//
// An idempotency key protects only between two requests that both send it as one. A lookup function sees only a request
// that has sent the key as its searchable reference. Neither reaches from one provider to another.
type providerEffectState struct {
	happened bool
	// protected says that the version that caused the effect has promised, by its recovery, not to repeat it.
	// AtLeastOnce promises nothing. The recoveries that use keys cover only requests inside a dedupe.Step. The other
	// fields describe that request.
	protected bool
	provider  uint8
	step      stepID
	key       downstreamKeyID
	keyUse    downstreamKeyUse
	old       bool // the provider has remembered the key for some hours
}

// A downstreamKeyUse says what a request has done with its key.
type downstreamKeyUse uint8

const (
	unused downstreamKeyUse = iota // also an idempotency key that the provider has forgotten
	asIdempotencyKey
	asReference
)

// effectStateAfterRequest returns what the provider would know if it executed version v's request.
func effectStateAfterRequest(v Version, s stepID, key downstreamKeyID) providerEffectState {
	a := providerEffectState{happened: true, protected: true, provider: v.Provider, step: s, key: key}
	switch {
	case v.Recovery == AtMostOnce: // It covers the whole handler, and relies on no key.
		return providerEffectState{happened: true, protected: true}
	case v.Recovery == AtLeastOnce, s == noStep: // Nobody has promised to prevent a repeat.
		return providerEffectState{happened: true}
	case v.Recovery.reliesOnKey(s): // The recovery retries this step, and expects the provider to deduplicate it.
		a.keyUse = asIdempotencyKey
	default:
		a.keyUse = asReference
	}
	return a
}

// executeAndDetectRepeat reports whether the request has repeated a protected effect.
func (s *providerEffectState) executeAndDetectRepeat(request providerEffectState) (repeated bool) {
	sameKey := s.provider == request.provider && s.key == request.key
	if sameKey && s.keyUse == asIdempotencyKey && request.keyUse == asIdempotencyKey {
		return false
	}
	repeated = s.protected
	*s = request
	return repeated
}

// expireKey lets span pass at the provider. It remembers an idempotency key through aWhile and through one someHours,
// and forgets it after a second someHours or any longer span. A retry with that key then repeats the effect.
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
