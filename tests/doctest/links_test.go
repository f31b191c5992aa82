package doctest_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Errors and alerts link to the guides for details, so renaming a page or heading must not break those links.
func TestLinksInErrorsAlertsAndCommentsResolve(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`[\s("](docs/[\w-]+\.md)(?:#([\w-]+))?`)
	for _, suffix := range []string{".go", ".tf", ".rules.yml", "grafana/claimonce.json"} {
		links := 0
		for _, path := range find(t, suffix) {
			for _, match := range link.FindAllStringSubmatch(read(t, path), -1) {
				links++
				page, err := os.ReadFile("../../" + match[1])
				if err != nil || match[2] != "" && !hasAnchor(string(page), match[2]) {
					t.Errorf("%s links to %s, which does not exist", path, match[0][1:])
				}
			}
		}
		if links == 0 {
			t.Errorf("found no links in *%s files, want at least one", suffix)
		}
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
