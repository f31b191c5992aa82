package costs_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The worked examples are made of the numbers of the table, which are counted.
func TestWorkedExamples(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "costs.md"))
	if err != nil {
		t.Fatal(err)
	}
	of := map[string]cost{}
	for _, p := range paths() {
		of[p.name] = p.want
	}
	for name, e := range map[string]struct {
		operations, duplicates float64
		run, again             string
	}{
		"refunds, one step": {
			1_000_000, 10_000, "the same with one step", "duplicate after completion",
		},
		"payouts, results of 10 KiB": {
			100_000, 1_000, "operation with a result of 10 KiB", "duplicate of that, result read",
		},
		"events, no steps, small resu": {
			100_000_000, 30_000_000, "operation with a small result: claim, completion",
			"duplicate after completion",
		},
	} {
		run, ok := of[e.run]
		again, also := of[e.again]
		if !ok || !also {
			t.Fatalf("%s: the table has no such path", name)
		}
		_, line, found := strings.Cut(string(page), "| "+name)
		line, _, _ = strings.Cut(line, "\n")
		want := []string{
			grouped(e.operations*run.write + e.duplicates*again.write), grouped(e.operations + e.duplicates),
		}
		for _, n := range want {
			if !found || !strings.Contains(line, " "+n) {
				t.Errorf("%s: the line is %q, want it to say %s", name, line, n)
			}
		}
	}
}

// grouped writes a number with commas.
func grouped(n float64) string {
	s := fmt.Sprintf("%.0f", n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
