package operator

import "github.com/claimonce/claimonce/dedupe"

// A Scope narrows a search. An empty field matches everything.
type Scope struct{ Tenant, Operation string }

// Has reports whether a key is in the scope.
func (s Scope) Has(k dedupe.Key) bool {
	return (s.Operation == "" || k.Operation == s.Operation) && (s.Tenant == "" || k.Tenant == s.Tenant)
}
