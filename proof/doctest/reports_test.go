package doctest_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/prooftest"
)

// tests are the names of all test functions of the repository, whatever their build tags.
func tests(t *testing.T) map[string]bool {
	t.Helper()
	names, declared := map[string]bool{}, regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if path == filepath.Join("../..", ".git") && d.IsDir() {
			return filepath.SkipDir // git may remove folders while this looks
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range declared.FindAllSubmatch(text, -1) {
			names[string(m[1])] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// A report is a line of a table of reports.md. Its test carries its id, or the line says why it does not apply.
func TestEveryReportHasItsTest(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/reports.md")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for _, row := range regexp.MustCompile(
		`(?m)^\| \[([A-Z]{3})-(\d\d)\]\(https://\S+\) \| .+ \| .+ \| (.+) \|$`).FindAllStringSubmatch(string(page),
		-1) {
		id, shown := row[1]+row[2], row[3]
		if listed[id] {
			t.Errorf("%s is listed twice", id)
		}
		listed[id] = true
		if !strings.Contains(shown, id) && !strings.HasPrefix(shown, "does not apply: ") {
			t.Errorf("%s is shown by %s, want a test that carries its id", id, shown)
		}
	}
	lines := strings.Count(string(page), "\n| [")
	if len(listed) != lines || !strings.Contains(string(page), "\n77 failures") || lines != 77 {
		t.Errorf("%d reports on %d lines, want the 77 that the page speaks of", len(listed), lines)
	}
	carry := 0
	for name := range tests(t) {
		// .ci/steps/proof.sh runs them by the same pattern.
		ids := regexp.MustCompile(`(SQS|DDB|KAF|FPR|KEY|LIF|OPS)\d\d`).FindAllString(name, -1)
		for _, id := range ids {
			if !listed[id] {
				t.Errorf("%s is of a report that the page does not list", name)
			}
		}
		carry += min(len(ids), 1)
	}
	prooftest.Line(t, "reports: %d of what went wrong elsewhere, %d tests that carry their ids", len(listed), carry)
}

// Pages say what is so by naming the test that would fail if it were not, and the changelog what was mended.
func TestTestsThatPagesNameAreThere(t *testing.T) {
	t.Parallel()
	pages := []string{"../../CHANGELOG.md"}
	for _, folder := range []string{"../../docs", "../../docs/adr", "..", "../docs", "../runs"} {
		found, err := filepath.Glob(folder + "/*.md")
		if len(found) == 0 {
			t.Fatalf("got no page in %s (%v), want some", folder, err)
		}
		pages = append(pages, found...)
	}
	there, named := tests(t), regexp.MustCompile("`(Test[A-Z]\\w+)`")
	for _, path := range pages {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range named.FindAllStringSubmatch(string(text), -1) {
			if !there[m[1]] {
				t.Errorf("%s names %s, which is no test", path, m[1])
			}
		}
	}
}
