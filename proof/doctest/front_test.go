package doctest_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestModulePageShowsCompiledCodeAndRealPackages(t *testing.T) {
	t.Parallel()
	page := read(t, "../../doc.go")
	block := regexp.MustCompile(`(?m)(^//\t.*\n)+`).FindString(page)
	code := strings.ReplaceAll(strings.ReplaceAll(block, "//\t", ""), "\t", "")
	if code == "" || !strings.Contains(readCode(t, "refund_test.go"), code) {
		t.Errorf("no compiled file has this block of doc.go:\n%s", code)
	}
	module := regexp.MustCompile(`(?m)^module (.+)`).FindStringSubmatch(read(t, "../../go.mod"))[1]
	for _, link := range regexp.MustCompile(`\[(\S+)\]`).FindAllStringSubmatch(page, -1) {
		if _, err := os.Stat("../.." + strings.TrimPrefix(link[1], module)); err != nil {
			t.Errorf("doc.go links to %s: %v", link[1], err)
		}
	}
}
