package rules_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the documents and stories that tests compare with")

// golden compares with a file, or writes it.
func golden(t *testing.T, path, got string) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; write it with -rewrite", err)
	}
	if got != string(want) {
		t.Errorf("%s is not what the code does; look at the difference, then write it anew with -rewrite.\n%s",
			path, firstDifference(got, string(want)))
	}
}

func firstDifference(got, want string) string {
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(g), len(w)) {
		if g[i] != w[i] {
			return fmt.Sprintf("line %d:\n got %s\nwant %s", i+1, g[i], w[i])
		}
	}
	return fmt.Sprintf("got %d lines, want %d", len(g), len(w))
}

func TestStateMachineDocument(t *testing.T) {
	t.Parallel()
	head, err := os.ReadFile(filepath.Join("testdata", "state-machine.md"))
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	b.Write(head)
	b.WriteString("\n## Steps\n\nThese rows leave out times, tokens, modes and reasons.\n")
	for _, topic := range stepTopics() {
		fmt.Fprintf(&b, "\n### %s\n\n| rule | record | result |\n|---|---|---|\n", topic.name)
		for _, c := range topic.cases {
			fmt.Fprintf(&b, "| %s | %s | %s |\n", c.rule, stepsOf(c.rec), c.want)
		}
	}
	b.WriteString("\n## Events\n\n| event | meaning |\n|---|---|\n")
	for _, e := range tableEvents() {
		fmt.Fprintf(&b, "| %s | %s |\n", e.name, e.about)
	}
	b.WriteString("\nGroups of events:\n\n| name | events |\n|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		fmt.Fprintf(&b, "| %s | %s |\n", name, groups[name])
	}
	for _, r := range table() {
		fmt.Fprintf(&b, "\n## %s\n\n", r.name)
		if r.like != "" {
			fmt.Fprintf(&b, "Same as *%s*", r.like)
			if len(r.cells) > 0 {
				b.WriteString(", except:\n\n")
			} else {
				b.WriteString(".\n")
			}
		}
		if len(r.cells) > 0 {
			b.WriteString("| event | result |\n|---|---|\n")
		}
		for _, c := range r.cells {
			fmt.Fprintf(&b, "| %s | %s |\n", c.events, c.want)
		}
	}
	golden(t, filepath.Join("..", "..", "tests", "docs", "state-machine.md"), b.String())
}
