package storetest

import (
	"reflect"

	"github.com/claimonce/claimonce/store"
)

func capabilityRules() []storeRule {
	return []storeRule{
		{
			"capabilities",
			"Rule 7: Describe returns every optional method, because claimonce never calls those methods directly.",
			testCapabilitiesMatchMethods,
		},
	}
}

// testCapabilitiesMatchMethods fails if a store has an optional method, such as Check, that its Describe does not
// return. claimonce calls only the functions in [store.Capabilities], so that method would silently go unused.
func testCapabilitiesMatchMethods(r *ruleTester) {
	s := r.open()
	r.wantCapabilities("before the first call", s.Store) // A client reads the capabilities when it is created.
	key := newKey()
	s.mustSwap(store.AbsentAt(fixedTime()), claimedRecord(key))
	s.mustLoad(key)
	r.wantCapabilities("after a write and a read", s.Store)
}

func (r *ruleTester) wantCapabilities(when string, s store.Store) {
	caps := s.Describe()
	for _, capability := range []struct {
		name string
		set  bool
	}{
		{"List", caps.List != nil},
		{"Check", caps.Check != nil},
		{"ClockSkew", caps.ClockSkew != nil},
		{"Size", caps.Size != nil},
		{"InheritLogger", caps.InheritLogger != nil},
	} {
		if _, hasMethod := reflect.TypeOf(s).MethodByName(capability.name); hasMethod && !capability.set {
			r.errorf("%s: the store has a %s method, but Describe does not return it, so it would never be called",
				when, capability.name)
		}
	}
}
