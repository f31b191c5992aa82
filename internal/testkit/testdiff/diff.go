// Package testdiff compares records and other large values in tests, and shows the fields that differ.
package testdiff

import (
	"fmt"
	"reflect"
	"time"

	"github.com/google/go-cmp/cmp"
)

// Diff returns "" if got and want are deeply equal, and otherwise a diff prefixed with "(-got +want)".
//
// It tests equality with [reflect.DeepEqual] and uses go-cmp only to format the diff. On its own, go-cmp would call
// [time.Time.Equal] and therefore accept a stored time that is not in UTC or has a monotonic clock reading. go-cmp is
// also too slow to run at every step of a fuzz test.
func Diff[T any](got, want T) string {
	if reflect.DeepEqual(got, want) {
		return ""
	}
	exactTimes := cmp.Comparer(func(a, b time.Time) bool { return reflect.DeepEqual(a, b) })
	allFields := cmp.Exporter(func(reflect.Type) bool { return true })
	diff := cmp.Diff(got, want, exactTimes, allFields)
	if diff == "" { // Another type's Equal method hides the difference.
		diff = fmt.Sprintf("- %#v\n+ %#v\n", got, want)
	}
	return "(-got +want)\n" + diff
}
