package engine

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// maxLabels keeps the record of two steps within one write unit of DynamoDB.
	maxLabels = 256

	// shortened ends the name of a label whose text could not be stored exactly. People can still read that label.
	// A finder does not get it under its own name, because it would search for the wrong thing.
	shortened = "…"

	// leftOut is the name of an empty label that stands for all labels of which not even the name could be stored.
	// Its three bytes come on top of maxLabels.
	leftOut = shortened
)

// SetLabels makes the claim store labels. It refuses nothing, because labels hold the texts of customers.
func (r *Request) SetLabels(labels map[string]string) {
	size, exact := 0, true
	for name, value := range labels {
		size += len(name) + len(value)
		exact = exact && storable(name) && storable(value)
	}
	switch {
	case size == 0:
		r.labels = nil
	case size <= maxLabels && exact:
		r.labels = labels
	default:
		r.labels = fitLabels(labels)
	}
}

// fitLabels keeps the shortest labels whole, so that a long note does not push out an account's number.
// The others share the room that is left. If a label's share does not even hold its name, leftOut stands for it.
func fitLabels(labels map[string]string) map[string]string {
	sizeOf := func(name string) int { return len(name) + len(labels[name]) }
	names := slices.SortedFunc(maps.Keys(labels), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizeOf(a), sizeOf(b)), cmp.Compare(a, b))
	})
	fitted := map[string]string{}
	room := maxLabels
	var others []string
	for _, name := range names {
		if sizeOf(name) > room || !storable(name) || !storable(labels[name]) {
			others = append(others, name)
			continue
		}
		fitted[name] = labels[name]
		room -= sizeOf(name)
	}
	for _, name := range others {
		marked := repaired(name) + shortened
		share := room/len(others) - len(marked)
		if share < 0 {
			marked, share = leftOut, 0
		}
		if _, taken := fitted[marked]; !taken {
			fitted[marked] = cut(repaired(labels[name]), share)
		}
	}
	return fitted
}

// MayHaveLost reports whether a label that the stored labels lack may have been given, but could not be stored whole.
func MayHaveLost(stored map[string]string, name string) bool {
	_, shortened := stored[repaired(name)+shortened]
	_, leftOut := stored[leftOut]
	return shortened || leftOut
}

// storable reports whether every store can keep a text. DynamoDB needs UTF-8, and PostgreSQL's JSON has no NUL.
func storable(text string) bool { return utf8.ValidString(text) && !strings.Contains(text, "\x00") }

func repaired(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "?"), "\x00", "?")
}

// LabelsOf returns a function that calls the method Labels of a T or a *T, or nil if there is no such method.
func LabelsOf[T any]() func(T) map[string]string {
	type labelled interface{ Labels() map[string]string }
	if _, ok := any(new(T)).(labelled); ok {
		return func(v T) map[string]string { return any(&v).(labelled).Labels() }
	}
	if !reflect.TypeFor[T]().Implements(reflect.TypeFor[labelled]()) {
		return nil
	}
	return func(v T) map[string]string { // T is a pointer or an interface, and JSON's null leaves it nil.
		if reflect.ValueOf(&v).Elem().IsZero() {
			return nil
		}
		return any(v).(labelled).Labels()
	}
}
