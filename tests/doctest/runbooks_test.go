package doctest_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// An error is short because it links to its advice, so a renamed page or heading must not break that link.
func TestSectionsThatTheCodeNamesExist(t *testing.T) {
	t.Parallel()
	root := os.DirFS("../..")
	link := regexp.MustCompile(`((?:tests/)?docs/[\w-]+\.md)#([\w-]+)`)
	links := 0
	err := fs.WalkDir(root, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(root, path)
		for _, match := range link.FindAllStringSubmatch(string(source), -1) {
			links++
			if page, _ := fs.ReadFile(root, match[1]); !hasAnchor(string(page), match[2]) {
				t.Errorf("%s names %s, which does not exist", path, match[0])
			}
		}
		return err
	})
	if err != nil || links == 0 {
		t.Fatalf("found %d links: %v", links, err)
	}
}

func hasAnchor(page, anchor string) bool {
	punctuation := regexp.MustCompile(`[^\w -]`)
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(page, -1) {
		words := punctuation.ReplaceAllString(strings.ToLower(heading[1]), "")
		if strings.ReplaceAll(words, " ", "-") == anchor {
			return true
		}
	}
	return false
}
