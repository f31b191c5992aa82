package report

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The benchmarks write their results to these paths, which are relative to the repository's root.
const (
	outcomesPage = "docs/benchmarks.md"
	slowPage     = "tests/bench/slow.md"
	costsFolder  = "tests/bench/costs"
	costsPage    = costsFolder + "/README.md"
)

// UpdatePostgres replaces the PostgreSQL results in the repository at root.
func UpdatePostgres(root, tables string) error {
	return replaceMarkdownBlocks(root, costsPage, map[string]string{"postgres": tables})
}

// replaceMarkdownBlocks replaces the named blocks in a page and preserves everything else, so that one benchmark
// cannot overwrite the results of another. A block is delimited by the lines <!-- begin NAME --> and <!-- end NAME -->.
func replaceMarkdownBlocks(root, path string, blocks map[string]string) error {
	file := filepath.Join(root, path)
	old, err := os.ReadFile(file) //nolint:gosec // the path comes from a command-line flag
	if err != nil {
		return fmt.Errorf("reading the page: %w", err)
	}
	page := string(old)
	for name, text := range blocks {
		begin, end := "<!-- begin "+name+" -->\n", "<!-- end "+name+" -->\n"
		before, rest, _ := strings.Cut(page, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return fmt.Errorf("%s has no block for these results; add the lines %q and %q", file, begin, end)
		}
		page = before + begin + "\n" + text + "\n" + end + after
	}
	return saveFile(file, []byte(page))
}

func saveFile(file string, text []byte) error {
	if err := os.WriteFile(file, text, 0o644); err != nil { //nolint:gosec // the report is public
		return fmt.Errorf("writing the report: %w", err)
	}
	return nil
}
