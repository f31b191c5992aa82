package storetest

import "reflect"

func traitRules() []storeRule {
	return []storeRule{
		{
			"traits",
			"Rule 7: Describe offers everything else, because claimonce looks for no other method.",
			describesItsMethods,
		},
	}
}

// describesItsMethods finds a safeguard that a store's author has written, but has left out of the traits.
func describesItsMethods(p *probe) {
	s := p.open().Store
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
			p.errorf("the store has a method %s, but its traits lack it, so nothing would call it", trait.name)
		}
	}
}
