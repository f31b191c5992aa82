package doctest_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every test and story that docs/guarantees.md cites must exist.
func TestGuaranteesNameWhatExists(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	var files []string
	for _, folder := range []string{
		"store", "internal/*", "dedupe", "dedupe/*", "consumer", "consumer/*", "adapters/*", "adapters/http/client",
		"store/postgres", "proof/e2e", "proof/producertest",
	} {
		some, err := filepath.Glob(filepath.Join("../..", folder, "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, some...)
	}
	var tests strings.Builder
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		tests.Write(text)
	}
	named := 0
	for _, quoted := range regexp.MustCompile("`[^`]+`").FindAllString(string(page), -1) {
		name := strings.Trim(quoted, "`")
		switch {
		case strings.HasPrefix(name, "Test"):
			if !strings.Contains(tests.String(), "func "+name+"(") {
				t.Errorf("there is no test %s", name)
			}
			named++
		case regexp.MustCompile(`^[a-z]+(_[a-z]+)+$`).MatchString(name):
			if _, err := os.Stat("../../internal/rules/testdata/stories/" + name + ".txt"); err != nil {
				t.Errorf("there is no story %s", name)
			}
			named++
		}
	}
	if named < 50 {
		t.Errorf("only %d tests and stories are named", named)
	}
}
