package doctest_test

import (
	"regexp"
	"strings"
	"testing"
)

// CI verifies the lists of known differences against the emulators, so a warning in tests/README.md that appears in
// none of those lists is out of date.
func TestEmulatorWarningsMatchKnownDifferences(t *testing.T) {
	t.Parallel()
	warnings := regexp.MustCompile("(?m)^\\| (\\w+) \\| .+ \\| (`.+`) \\|$").
		FindAllStringSubmatch(read(t, "../README.md"), -1)
	if len(warnings) == 0 {
		t.Fatal("tests/README.md has no emulator warning that refers to a check")
	}
	promises := read(t, "../../adapters/sqs/testdata/servers.txt")
	for _, w := range warnings {
		server := strings.ToLower(w[1])
		facts := read(t, "../verifyaws/known/"+server+".txt")
		for id := range strings.SplitSeq(strings.ReplaceAll(w[2], "`", ""), ", ") {
			promise := regexp.MustCompile(`(?m)^` + server + ` \| \w+ \| ` + regexp.QuoteMeta(id) + ` \|`)
			if !strings.Contains(facts, "\n"+id+" ") && !promise.MatchString(promises) {
				t.Errorf("tests/README.md warns about %q on %s, which is not listed as a known difference", id, server)
			}
		}
	}
}
