package killtest_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the document that is compared with")

const (
	begins = "<!-- generated from proof/killtest/table_test.go: " +
		"go test ./proof/killtest -run TestDocument -rewrite -->\n"
	ends = "<!-- end of what is generated -->\n"
)

// The page says what the tests expect, line by line.
func TestDocument(t *testing.T) {
	t.Parallel()
	path := filepath.Join("..", "docs", "killpoints.md")
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, ok := strings.Cut(string(page), begins)
	_, tail, closed := strings.Cut(rest, ends)
	if !ok || !closed {
		t.Fatalf("%s has no generated block", path)
	}
	want := head + begins + block() + ends + tail
	switch {
	case want == string(page):
	case *rewrite:
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("%s is not what the table says; write it anew with -rewrite", path)
	}
}

func block() string {
	var b strings.Builder
	var last worker
	for _, r := range table() {
		if r.worker != last {
			last = r.worker
			fmt.Fprintf(&b, "\n## `%v`, provider: %s\n\nWorker: `examples/%s`.", r.mode, r.provider(), r.name)
			b.WriteString(
				"\n\n| # | killed at | recovery | final state | effects | attempts | voided | messages |\n" +
					"|---|---|---|---|---|---|---|---|\n")
		}
		number := "–"
		if r.point != 0 {
			number = strconv.Itoa(int(r.point))
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %d | %d | %d | %d |\n",
			number, r.where(), r.how, r.end, r.effect, r.runs, r.voids, r.sent)
	}
	b.WriteString("\n")
	return b.String()
}

// Each point is in the table for each worker that comes by it, and nothing is paid twice but where the page says why:
// by a plain provider, in mode Rerun, or asked before the settle time was over.
func TestTable(t *testing.T) {
	t.Parallel()
	points, faults, names := map[killpoint.Point]bool{}, map[fault]bool{}, map[string]bool{}
	for _, r := range table() {
		points[r.point], faults[r.fault] = true, true
		if names[r.String()] {
			t.Errorf("two rows are named %v", r)
		}
		names[r.String()] = true
		twice := r.kind == psp.Plain && (r.mode == dedupe.Rerun || r.fault == tooLate)
		if want := map[bool]int{true: 0, false: 1}[r.declines]; r.effect != want && !twice {
			t.Errorf("%v: %d effects", r, r.effect)
		}
	}
	for _, p := range killpoint.All() {
		if !points[p] {
			t.Errorf("no row kills at %v", p)
		}
	}
	for _, f := range []fault{timeout, late, tooLate} {
		if !faults[f] {
			t.Errorf("no row has the fault %v", f)
		}
	}
}
