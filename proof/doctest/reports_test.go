package doctest_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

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
	basetest.ProofLine(t, "reports: %d of what went wrong elsewhere, %d tests that carry their ids", len(listed), carry)
}
