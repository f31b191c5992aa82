package storetest

import (
	"reflect"

	"github.com/claimonce/claimonce/store"
)

func traitRules() []storeRule {
	return []storeRule{
		{
			"traits",
			"Rule 7: Describe offers everything else, because claimonce calls a trait and never its method.",
			describesItsMethods,
		},
	}
}

// describesItsMethods finds a safeguard that a store's author has written, but has left out of the traits.
func describesItsMethods(p *probe) {
	h := p.open()
	p.wantTraits("before the first call", h.Store) // A ledger reads them as soon as it is built.
	key := newKey()
	h.swap(store.AbsentAt(noon()), claimed(key))
	h.load(key)
	p.wantTraits("after a write and a read", h.Store)
}

func (p *probe) wantTraits(when string, s store.Store) {
	traits := s.Describe()
	for _, trait := range []struct {
		name string
		set  bool
	}{
		{"List", traits.List != nil},
		{"Check", traits.Check != nil},
		{"ClockSkew", traits.ClockSkew != nil},
		{"Size", traits.Size != nil},
		{"InheritLogger", traits.InheritLogger != nil},
	} {
		if _, written := reflect.TypeOf(s).MethodByName(trait.name); written && !trait.set {
			p.errorf("%s: the store has a method %s, but its traits lack it, so nothing would call it",
				when, trait.name)
		}
	}
}
