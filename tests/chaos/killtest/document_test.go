package killtest_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/killpoint"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the document that is compared with")

const (
	begins = "<!-- generated from tests/chaos/killtest/table_test.go: " +
		"go test ./tests/chaos/killtest -run TestDocument -rewrite -->\n"
	ends = "<!-- end of what is generated -->\n"
)

// The page says what the tests expect, line by line.
func TestDocument(t *testing.T) {
	t.Parallel()
	path := filepath.Join("..", "..", "docs", "killpoints.md")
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
			fmt.Fprintf(&b, "\n## %s", r.heading())
			b.WriteString(
				"\n\n| # | killed at | recovery | final state | effects | attempts | voided | messages |\n" +
					"|---|---|---|---|---|---|---|---|\n")
		}
		number := "–"
		if p := cmp.Or(r.then.point, r.point); p != 0 {
			number = strconv.Itoa(int(p))
		}
		effects := strconv.Itoa(r.effect)
		if r.steps == 2 {
			effects = strconv.Itoa(r.holds) + " + " + effects
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %d | %d | %d |\n",
			number, r.where(), r.how, r.end, effects, r.runs, r.voids, r.sent)
	}
	b.WriteString("\n")
	return b.String()
}

// The table has every point and every fault. A step takes effect twice only at a plain provider, and only under
// AtLeastOnce or if the maximum latency was too short.
func TestTable(t *testing.T) {
	t.Parallel()
	points, faults, names := map[killpoint.Point]bool{}, map[fault]bool{}, map[string]bool{}
	for _, r := range table() {
		points[r.point], points[r.then.point], faults[r.fault] = true, true, true
		if names[r.String()] {
			t.Errorf("two rows are named %v", r)
		}
		names[r.String()] = true
		twice := r.kind == fakebank.IgnoresKeys && (r.recovery == atLeastOnce || r.fault == tooLate)
		want := map[bool]int{true: 0, false: 1}[r.declines]
		if (r.effect != want || r.holds != r.steps/2) && !twice {
			t.Errorf("%v: %d holds and %d effects", r, r.holds, r.effect)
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
