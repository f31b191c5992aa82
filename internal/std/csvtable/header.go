package csvtable

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file guesses which line is the header of a file that lacks the requested columns. The guess is only ever quoted
// in an error, so that the user can pick the right names.

// ErrOtherHeader accompanies [ErrNoHeader] if the file seems to have a header with other column names.
var ErrOtherHeader = errors.New("seems to be the header")

func describeMissingHeader(text string, columns []string) error {
	lines := strings.Split(text, "\n")
	best, bestSize := 0, 0
	for _, separator := range separators {
		if i, size := largestTable(lines, separator); size > bestSize {
			best, bestSize = i, size
		}
	}
	missing, line := fmt.Errorf("%w has the columns %q", ErrNoHeader, columns), strings.TrimSpace(lines[best])
	if bestSize == 0 {
		return fmt.Errorf("%w; the first line is %.200q", missing, line)
	}
	return fmt.Errorf("%w; line %d %w: %.200q", missing, best+1, ErrOtherHeader, line)
}

// largestTable returns the index of the header that has the most cells below it, and their number. A statement may
// begin with a smaller table that summarizes it. A header has several cells, but no id, date or amount.
func largestTable(lines []string, separator rune) (best, bestSize int) {
	looksLikeData := regexp.MustCompile(`\d[.,]?\d`)
	header, width, size := 0, 0, 0
	for i, line := range lines {
		cells, err := newReader(strings.NewReader(line), separator).Read()
		switch {
		case err != nil || len(cells) < 2 || isEmptyRow(cells):
		case !slices.ContainsFunc(cells, looksLikeData.MatchString):
			header, width, size = i, len(cells), 0
		case len(cells) == width:
			size += width
		}
		if size > bestSize {
			best, bestSize = header, size
		}
	}
	return best, bestSize
}
