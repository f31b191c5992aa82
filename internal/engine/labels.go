package engine

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxLabels keeps the record of two steps within one write unit of DynamoDB.
const maxLabels = 256

// ErrMalformedLabels means that labels cannot be stored.
var ErrMalformedLabels = errors.New("malformed_labels")

// SetLabels makes the claim store labels. It refuses them rather than cut one, because a finder would then search for
// the wrong thing. Its errors wrap [ErrMalformedLabels], and quote no value.
func (r *Request) SetLabels(labels map[string]string) error {
	size := 0
	for name, value := range labels {
		size += len(name) + len(value)
		if name == "" || !plainText(name) || !plainText(value) {
			return fmt.Errorf("%w: each label needs a name, and may hold only printable text", ErrMalformedLabels)
		}
	}
	if size > maxLabels {
		return fmt.Errorf("%w: their names and values have %d bytes, but at most %d fit; leave some out",
			ErrMalformedLabels, size, maxLabels)
	}
	if r.labels = nil; size > 0 {
		r.labels = labels
	}
	return nil
}

func plainText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsGraphic(r) })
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
