package compare

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/claimonce/claimonce/internal/triage"
)

// A row without an amount, such as an opening balance, could still be a payment, so only the caller may exclude it.
// This file finds a rule for that. Ignoring the empty value itself would be unsafe, because that would also hide every
// return in a statement with separate columns for debits and credits.

// ignorableLines returns a [triage.IgnorableLineError] for each of the lines that a rule can single out.
func (idx *statementIndex) ignorableLines(unclassified []int32) (causes []error) {
	const maxLines = 10 // Each costs a pass over the statement, and more than a few are not balances.
	blank := slices.DeleteFunc(slices.Clone(unclassified), func(i int32) bool {
		return idx.lines[i].metadata().headerIfBlank == "" || idx.flags[i].matched || idx.flags[i].mayHaveKey
	})
	if len(blank) > maxLines {
		return nil
	}
	for _, i := range blank {
		if rule := idx.ruleThatIgnoresOnly(idx.lines[i]); rule != "" {
			causes = append(causes, triage.IgnorableLineError{Location: idx.lines[i].location(), Rule: rule})
		}
	}
	return causes
}

// ruleThatIgnoresOnly returns a pattern for the line's longest distinctive text, or "" if it has none. The rule is a
// pattern because that never excludes a line with a downstream key, so only the other lines need checking.
func (idx *statementIndex) ruleThatIgnoresOnly(line StatementLine) string {
	type cell struct{ column, value string }
	var cells []cell
	header := strings.Split(line.metadata().headerIfBlank, cellSeparator)
	for i, text := range strings.Split(line.searchText(), cellSeparator) {
		value := foldValue(text)
		if i < len(header) && header[i] != "" && !strings.ContainsAny(header[i]+value, "=*") &&
			strings.ContainsFunc(value, unicode.IsLetter) {
			cells = append(cells, cell{header[i], value})
		}
	}
	slices.SortStableFunc(cells, func(a, b cell) int { return cmp.Compare(len(b.value), len(a.value)) })
	for _, c := range cells {
		isAlsoMatched := func(other StatementLine) bool {
			isItself := other.File == line.File && other.Number == line.Number
			isAnotherBalance := other.File != line.File && other.metadata().headerIfBlank != ""
			return !isItself && !isAnotherBalance && other.Status != LineIgnored &&
				!containsDownstreamKey(other.Reference) && hasCellWithPrefix(other, c.value)
		}
		if !slices.ContainsFunc(idx.lines, isAlsoMatched) {
			return c.column + "=" + c.value + wildcardValue
		}
	}
	return ""
}

func hasCellWithPrefix(line StatementLine, prefix string) bool {
	return slices.ContainsFunc(strings.Split(line.searchText(), cellSeparator), func(cell string) bool {
		return strings.HasPrefix(foldValue(cell), prefix)
	})
}
