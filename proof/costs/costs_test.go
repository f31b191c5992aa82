package costs_test

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the table of docs/costs.md")

// Every number of the table is what the path costs, in requests and in units of capacity as DynamoDB bills them.
func TestCostsOfPaths(t *testing.T) {
	t.Parallel()
	for _, p := range all() {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, r *rig) {
				if p.before != nil {
					p.before(r)
				}
				if got := r.costOf(func() { p.run(r) }); got != p.want {
					t.Errorf("got %+v, want %+v", got, p.want)
				}
			})
		})
	}
}

const (
	begin = "<!-- costs: begin -->\n"
	end   = "<!-- costs: end -->\n"
)

func TestCostsDocument(t *testing.T) {
	t.Parallel()
	file := filepath.Join("..", "..", "docs", "costs.md")
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, ok := strings.Cut(string(page), begin)
	_, tail, closed := strings.Cut(rest, end)
	if !ok || !closed {
		t.Fatalf("%s has no place for the table between %q and %q", file, begin, end)
	}
	var b strings.Builder
	b.WriteString(head + begin +
		"| path | DynamoDB requests | write units | read units | write units of the index | SQS calls to send |\n" +
		"|---|---|---|---|---|---|\n")
	for _, p := range all() {
		b.WriteString("| " + p.name + " " + p.want.String() + "\n")
	}
	b.WriteString(end + tail)
	if *rewrite {
		if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if b.String() != string(page) {
		t.Errorf("the table of %s is not that of this package; write it anew with -rewrite", file)
	}
}
