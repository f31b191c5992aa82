package engine

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/internal/digester"
)

// maxNullNames bounds the digests that one refused request can cost.
const maxNullNames = 16

// AddsOnlyNulls reports whether r, which has met a mismatch, only adds null members to the key's first request.
// A record keeps no body, so a person could not find that out. It only explains a refusal, and allows nothing.
//
// It tries the body without all its nulls, and without the nulls of each single name. So it misses a request that adds
// two names to a body that already had a null.
func (a *Answer) AddsOnlyNulls(r Request) bool {
	decoder := json.NewDecoder(bytes.NewReader(r.body))
	decoder.UseNumber() // A float would change long numbers.
	var value any
	if decoder.Decode(&value) != nil {
		return false
	}
	matchesWithout := func(drop func(name string) bool) bool {
		body, err := json.Marshal(withoutNulls(value, drop))
		if err != nil {
			return false
		}
		r.body = body
		digest, err := r.digestAs(digester.SchemeOf(a.otherDigest))
		return err == nil && digest == a.otherDigest
	}
	seen := map[string]bool{}
	noteAndDrop := func(name string) bool {
		seen[name] = true
		return true
	}
	if matchesWithout(noteAndDrop) {
		return len(seen) > 0 // Raw bytes can differ in their spelling alone.
	}
	names := slices.Sorted(maps.Keys(seen))
	return slices.ContainsFunc(names[:min(len(names), maxNullNames)], func(added string) bool {
		return matchesWithout(func(name string) bool { return name == added })
	})
}

// withoutNulls copies a decoded JSON value. It leaves out the null members for whose names drop returns true.
func withoutNulls(value any, drop func(name string) bool) any {
	switch v := value.(type) {
	case map[string]any:
		members := make(map[string]any, len(v))
		for name, member := range v {
			if member != nil || !drop(name) {
				members[name] = withoutNulls(member, drop)
			}
		}
		return members
	case []any:
		elements := make([]any, len(v))
		for i, element := range v {
			elements[i] = withoutNulls(element, drop)
		}
		return elements
	}
	return value
}
