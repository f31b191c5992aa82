package doctest_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func workflowFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Whoever owns an action can move its tags.
func TestWorkflowsPinEveryActionToACommit(t *testing.T) {
	t.Parallel()
	paths, err := filepath.Glob("../../.github/workflows/*.yml")
	if len(paths) == 0 {
		t.Fatalf("got no workflow, and the error %v", err)
	}
	pinned := regexp.MustCompile(`uses: \S+@[0-9a-f]{40} # v\d`)
	for _, path := range paths {
		for line := range strings.Lines(workflowFile(t, path)) {
			if strings.Contains(line, "uses:") && !pinned.MatchString(line) {
				t.Errorf("%s: got %q, want a commit and its version", path, line)
			}
		}
	}
}

func TestReleaseIsGatedPinnedAndAttested(t *testing.T) {
	t.Parallel()
	const workflow = "../../.github/workflows/release.yml"
	for _, c := range []struct{ path, pattern, promise string }{
		{workflow, `run: bash \.ci/run\n`, "the gate runs"},
		{workflow, `run: bash \.ci/run govulncheck\n`, "the scan runs"},
		{workflow, `archives:\n +needs: gate\n`, "the archives wait for both"},
		{workflow, ` version: v\d+\.\d+\.\d+\s`, "GoReleaser has one version"},
		{workflow, `uses: actions/attest@`, "the archives are attested"},
		{"../../.goreleaser.yaml", `env: .*GOWORK=off`, "the build ignores go.work"},
	} {
		if !regexp.MustCompile(c.pattern).MatchString(workflowFile(t, c.path)) {
			t.Errorf("%s does not show that %s", c.path, c.promise)
		}
	}
}

// CI checks the lists against the servers, so a warning that no list has is out of date.
func TestEmulatorsWarningsAreKnownToCI(t *testing.T) {
	t.Parallel()
	warnings := regexp.MustCompile("(?m)^\\| (\\w+) \\| .+ \\| (`.+`) \\|$").
		FindAllStringSubmatch(read(t, "../docs/emulators.md"), -1)
	if len(warnings) == 0 {
		t.Fatal("got no warning that names a check, want some")
	}
	promises := read(t, "../../adapters/sqs/testdata/servers.txt")
	for _, w := range warnings {
		server := strings.ToLower(w[1])
		facts := read(t, "../verifyaws/known/"+server+".txt")
		for id := range strings.SplitSeq(strings.ReplaceAll(w[2], "`", ""), ", ") {
			promise := regexp.MustCompile(`(?m)^` + server + ` \| \w+ \| ` + regexp.QuoteMeta(id) + ` \|`)
			if !strings.Contains(facts, "\n"+id+" ") && !promise.MatchString(promises) {
				t.Errorf("the page warns of %q on %s, but no list has that difference", id, server)
			}
		}
	}
}
