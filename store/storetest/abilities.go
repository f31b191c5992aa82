package storetest

import (
	"reflect"

	"github.com/claimonce/claimonce/store"
)

// ability returns the store as the optional interface T, if it implements it. A method with the right name but the
// wrong signature is a failure, because callers would silently ignore it.
func ability[T any](p *probe, s store.Store) (able T, ok bool) {
	if able, ok = s.(T); ok {
		return able, true
	}
	want, has := reflect.TypeFor[T](), reflect.TypeOf(s)
	for m := range want.Methods() {
		if _, there := has.MethodByName(m.Name); there {
			p.errorf("the store has a method %s, but does not implement %v, which needs %v", m.Name, want, m.Type)
		}
	}
	return able, false
}

// lacks returns the reason to skip a rule about the optional interface T, or "" if the rule applies.
func lacks[T any](rig Rig) string {
	s, err := rig.Open()
	if err != nil {
		return "" // the rule reports this itself
	}
	if _, ok := s.(T); ok {
		return ""
	}
	return "the store does not implement " + reflect.TypeFor[T]().String()
}
