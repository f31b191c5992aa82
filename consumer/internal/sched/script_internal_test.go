package sched

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "update the expected output in the script files")

// Each file in testdata is a script that tests one aspect of the scheduler. A script consists of blocks separated by
// blank lines. Within a block, a line of dashes separates the commands from their expected output, and lines that begin
// with # are comments. See [harness.do] for the commands. The invariants are checked after every event.
func TestScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			playFile(t, file)
		})
	}
}

func playFile(t *testing.T, file string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	w := &harness{t: t}
	blocks := strings.Split(strings.TrimSpace(string(text)), "\n\n")
	for i, block := range blocks {
		commands, _, plays := strings.Cut(block, "\n----")
		if !plays {
			continue
		}
		blocks[i] = strings.Join(append([]string{commands, "----"}, w.play(commands)...), "\n")
		if blocks[i] != block && !*rewrite {
			t.Fatalf("the script expects:\n%s\n\nbut the scheduler produced:\n%s", block, blocks[i])
		}
	}
	if *rewrite {
		if err := os.WriteFile(file, []byte(strings.Join(blocks, "\n\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
