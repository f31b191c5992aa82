package outcome_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe/outcome"
)

func TestEachIncidentHasItsOwnName(t *testing.T) {
	t.Parallel()
	file, err := parser.ParseFile(token.NewFileSet(), "outcome.go", nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	incident := outcome.Incident(1)
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok || !strings.HasPrefix(spec.Names[0].Name, "Incident") {
			continue
		}
		name := incident.String()
		if name == "" || seen[name] {
			t.Errorf("%s: got name %q, want a unique one in Incident.Names", spec.Names[0], name)
		}
		seen[name] = true
		incident <<= 1
	}
	if all := (^outcome.Incident(0)).Names(); len(all) != len(seen) {
		t.Errorf("got names %q, want one for each of the %d constants", all, len(seen))
	}
}
