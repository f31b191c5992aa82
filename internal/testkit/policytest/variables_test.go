package policytest_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

var variable = regexp.MustCompile(`(?s)variable "(\w+)" \{(.*?)\n\}`)

// Terraform itself says of a variable that is missing, and of none that nobody reads or explains.
func TestVariablesAreUsedAndDescribed(t *testing.T) {
	t.Parallel()
	module := os.DirFS("../../../ops/deploy/terraform")
	files, err := fs.Glob(module, "*.tf")
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, file := range files {
		text, err := fs.ReadFile(module, file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	found := variable.FindAllStringSubmatch(all.String(), -1)
	if len(found) == 0 {
		t.Error("no variable was found")
	}
	for _, v := range found {
		if !regexp.MustCompile(`\bvar\.` + v[1] + `\b`).MatchString(all.String()) {
			t.Errorf("nothing uses %s", v[1])
		}
		if !strings.Contains(v[2], "description") {
			t.Errorf("%s has no description", v[1])
		}
	}
}
