// Package wrapper finds optional methods that a wrapper hides.
//
// A struct that holds an interface has only the methods of that interface. A type assertion for any other method fails
// without a word, so a constructor looks inside the struct instead.
package wrapper

import (
	"fmt"
	"reflect"
	"strings"
)

// maxDepth ends the search if wrappers point to each other.
const maxDepth = 8

// Check returns an error if part holds another Part in a field, and lacks an optional interface that the other one has.
// It follows wrappers of wrappers. It does not look into slices, maps or functions.
func Check[Part any](part Part, optional ...reflect.Type) error {
	return check(reflect.ValueOf(part), reflect.TypeFor[Part](), optional, maxDepth)
}

func check(outer reflect.Value, part reflect.Type, optional []reflect.Type, depth int) error {
	fields := reflect.Indirect(outer)
	if depth == 0 || fields.Kind() != reflect.Struct {
		return nil
	}
	for _, inner := range fields.Fields() {
		if inner.Kind() == reflect.Struct && inner.CanAddr() {
			inner = inner.Addr() // Its methods may have pointer receivers.
		}
		if !inner.Type().Implements(part) {
			continue
		}
		if inner.Kind() == reflect.Interface {
			inner = inner.Elem()
		}
		if !inner.IsValid() {
			continue
		}
		if lost := hidden(outer.Type(), inner.Type(), optional); lost != "" {
			return fmt.Errorf("%v wraps a %v and hides %s", outer.Type(), inner.Type(), lost)
		}
		if err := check(inner, part, optional, depth-1); err != nil {
			return err
		}
	}
	return nil
}

// hidden lists the methods of the optional interfaces that only inner implements.
func hidden(outer, inner reflect.Type, optional []reflect.Type) string {
	var names []string
	for _, t := range optional {
		if inner.Implements(t) && !outer.Implements(t) {
			for m := range t.Methods() {
				names = append(names, m.Name)
			}
		}
	}
	return strings.Join(names, ", ")
}
