//go:build long

package direct_test

import (
	"testing"
)

// The second fault lasts long enough to use up all attempts.
func TestBothPathsTreatEveryPairOfResponsesAlike(t *testing.T) {
	t.Parallel()
	for name, open := range callers {
		for first, f := range faults {
			for second, g := range faults {
				t.Run(name+"/"+first+"/"+second, func(t *testing.T) {
					wantSame(t, open, func(s *server) { s.script = []fault{f, g, g} })
				})
			}
		}
	}
}
