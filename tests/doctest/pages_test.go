package doctest_test

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

// Every Go code block in the docs must match whole lines of a Go file, ignoring indentation, so commented-out code does
// not count. If no example contains the lines, add them to a function in this package.
func TestEachGoBlockIsCompiled(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	code := readCode(t, find(t, ".go")...)
	fenced, blocks := regexp.MustCompile("(?s)```go(\n.*?)```"), 0
	for _, page := range find(t, ".md") {
		for _, block := range fenced.FindAllStringSubmatch(readCode(t, page), -1) {
			if blocks++; !strings.Contains(code, block[1]) {
				t.Errorf("no Go file contains this code block from %s:%s", page, block[1])
			}
		}
	}
	if blocks < 40 {
		t.Errorf("got %d Go blocks, want at least 40", blocks)
	}
}

// The tests in tests/compat/languages run the scripts that the guide quotes.
func TestPythonAndNodeSamplesMatchTestedScripts(t *testing.T) {
	t.Parallel()
	page := read(t, "../../docs/messages.md")
	for language, file := range map[string]string{"python": "refund.py", "js": "refund.mjs"} {
		blocks := regexp.MustCompile("(?s)```"+language+"(\n.*?)```").FindAllStringSubmatch(page, -1)
		if len(blocks) != 1 || !strings.Contains(read(t, "../compat/languages/"+file), blocks[0][1]) {
			t.Errorf("got %d %s blocks, want one that matches whole lines of %s", len(blocks), language, file)
		}
	}
}

// The docs cite tests as evidence for their statements, so every cited test must exist.
func TestEveryTestCitedInDocsExists(t *testing.T) {
	t.Parallel()
	there, named := tests(t), regexp.MustCompile("`(Test[A-Z]\\w+)`")
	for _, page := range find(t, ".md") {
		for _, m := range named.FindAllStringSubmatch(read(t, page), -1) {
			if !there[m[1]] {
				t.Errorf("%s mentions %s, but no such test exists", page, m[1])
			}
		}
	}
}

// tests returns the names of all test functions in the repository, regardless of build tags.
func tests(t *testing.T) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	for line := range strings.Lines(readCode(t, find(t, "_test.go")...)) {
		if rest, ok := strings.CutPrefix(line, "func Test"); ok {
			name, _, _ := strings.Cut(rest, "(")
			names["Test"+name] = true
		}
	}
	return names
}

// find returns the paths in the repository that end in suffix. It skips hidden directories, downloaded dependencies and
// testdata.
func find(t *testing.T, suffix string) (paths []string) {
	t.Helper()
	skipped := regexp.MustCompile(`^(\.\w.*|node_modules|vendor|testdata)$`)
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && skipped.MatchString(d.Name()):
			return filepath.SkipDir
		case !d.IsDir() && strings.HasSuffix(path, suffix):
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil || len(paths) == 0 {
		t.Fatalf("got %d *%s files and error %v, want at least one file and no error", len(paths), suffix, err)
	}
	return paths
}

// readCode concatenates the files and strips the indentation from every line.
func readCode(t *testing.T, paths ...string) string {
	t.Helper()
	var all strings.Builder
	for _, path := range paths {
		for line := range strings.Lines(read(t, path)) {
			all.WriteString(strings.TrimLeft(line, " \t"))
		}
	}
	return all.String()
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestModulePageShowsCompiledCodeAndRealPackages(t *testing.T) {
	t.Parallel()
	page := read(t, "../../doc.go")
	block := regexp.MustCompile(`(?m)(^//\t.*\n)+`).FindString(page)
	code := strings.ReplaceAll(strings.ReplaceAll(block, "//\t", ""), "\t", "")
	if code == "" || !strings.Contains(readCode(t, "refund_test.go"), code) {
		t.Errorf("refund_test.go does not contain this code block from doc.go:\n%s", code)
	}
	module := regexp.MustCompile(`(?m)^module (.+)`).FindStringSubmatch(read(t, "../../go.mod"))[1]
	for _, link := range regexp.MustCompile(`\[(\S+)\]`).FindAllStringSubmatch(page, -1) {
		if _, err := os.Stat("../.." + strings.TrimPrefix(link[1], module)); err != nil {
			t.Errorf("doc.go links to %s: %v", link[1], err)
		}
	}
}
