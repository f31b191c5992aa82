package doctest_test

import (
	"regexp"
	"strings"
	"testing"
)

// To make room on one of these pages, move a whole topic to a page that is not in the order.
func TestReadingOrdersStayShort(t *testing.T) {
	t.Parallel()
	readme := read(t, "../../README.md")
	for order, limit := range map[string]int{"Jobs": 6000, "Payments": 10000} {
		item := regexp.MustCompile(`(?m)^- \*\*` + order + `.*\n(?:  .*\n)*`).FindString(readme)
		pages := regexp.MustCompile(`docs/[\w-]+\.md`).FindAllString(item, -1)
		words := len(strings.Fields(readme))
		for _, page := range pages {
			words += len(strings.Fields(read(t, "../../"+page)))
		}
		if len(pages) == 0 || words > limit {
			t.Errorf("%s: got %d pages with %d words, want some pages with at most %d", order, len(pages), words, limit)
		}
	}
}
