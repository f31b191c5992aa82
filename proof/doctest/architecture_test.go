package doctest_test

import (
	"regexp"
	"strings"
	"testing"
)

// The page leads a new maintainer to single functions. A rename or a move must not leave it pointing at nothing.
func TestArchitectureLinksEachNameToItsFile(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile("\\[`([\\w.]+)`\\]\\((\\S+\\.go)\\)")
	links := link.FindAllStringSubmatch(read(t, "../../docs/architecture.md"), -1)
	if len(links) < 10 {
		t.Errorf("got %d links to names, want at least 10", len(links))
	}
	for _, m := range links {
		name, file := m[1], m[2]
		declaration := `(?m)^(func|type) ` + name + `\b`
		if receiver, method, ok := strings.Cut(name, "."); ok {
			declaration = `(?m)^func \(\w+ \*?` + receiver + `\) ` + method + `\(`
		}
		if !regexp.MustCompile(declaration).MatchString(read(t, "../../docs/"+file)) {
			t.Errorf("docs/architecture.md links %s to %s, which does not declare it", name, file)
		}
	}
}
