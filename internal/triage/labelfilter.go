package triage

import (
	"strings"

	"github.com/claimonce/claimonce/internal/engine"
)

// A LabelFilter selects the records that have all of its labels. No value may be empty.
type LabelFilter map[string]string

type labelMatch uint8

const (
	labelsDiffer   labelMatch = iota
	labelsMayMatch            // A label was cut or dropped when it was stored, and what is left of it fits.
	labelsMatch
)

func (f LabelFilter) match(stored map[string]string) labelMatch {
	match := labelsMatch
	for name, value := range f {
		switch storedValue, isIntact := stored[name]; {
		case storedValue == value:
		case !isIntact && engine.MayHaveLostLabel(stored, name) && fitsCutLabel(stored, name, value):
			match = labelsMayMatch
		default:
			return labelsDiffer
		}
	}
	return match
}

// fitsCutLabel reports whether value begins with what is left of a label that [engine.ClaimRequest.SetLabels] has cut.
// Nothing is left of a dropped label, so any value fits.
func fitsCutLabel(stored map[string]string, name, value string) bool {
	const cutSuffix = "…"
	return strings.HasPrefix(strings.ToValidUTF8(value, "?"), stored[name+cutSuffix])
}
