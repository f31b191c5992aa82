package report

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// pageName is the Markdown file to which all benchmarks write their results.
const pageName = "benchmarks.md"

// UpdatePostgres replaces the PostgreSQL results in folder/benchmarks.md.
func UpdatePostgres(folder, tables string) error {
	return replaceMarkdownBlocks(folder, map[string]string{"postgres": tables})
}

// replaceMarkdownBlocks replaces the named blocks in benchmarks.md and preserves everything else, so that one benchmark
// cannot overwrite the results of another. A block is delimited by the lines <!-- begin NAME --> and <!-- end NAME -->.
func replaceMarkdownBlocks(folder string, blocks map[string]string) error {
	file := filepath.Join(folder, pageName)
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
