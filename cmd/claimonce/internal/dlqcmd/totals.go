package dlqcmd

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/redrive"
)

// printTotals summarizes a preview that is too long to read, by the values that --only and --last-error select.
func (a *app) printTotals(deadLetters []redrive.DeadLetter) {
	const longPreview = 20
	if len(deadLetters) <= longPreview {
		return
	}
	reasons := map[string]int{}
	var lastErrors []string
	for _, l := range deadLetters {
		reason := reasonCell(l)
		if l.Message.DeadLetterReason == "" {
			reason += " (--only cannot select these)"
		}
		reasons[reason]++
		if text := l.OwnLastError(); text != "" {
			lastErrors = append(lastErrors, text)
		}
	}
	a.printCounts("REASON (select with --only)", mostCommon(reasons))
	if len(lastErrors) == 0 {
		return
	}
	rows := mostCommon(countSimilarErrors(lastErrors))
	if without := len(deadLetters) - len(lastErrors); without > 0 {
		rows = append(rows, countRow{without, "(none that --last-error can match)"})
	}
	a.printCounts("LAST ERROR (select with --last-error and a part of the text; "+idMask+" stands for an id)", rows)
}

// A countRow is one row of the totals.
type countRow struct {
	count int
	label string
}

// mostCommon returns a row for each of the highest counts, and one more for the sum of the rest.
func mostCommon(counts map[string]int) (rows []countRow) {
	const maxValues = 5
	values := slices.SortedFunc(maps.Keys(counts), func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	rest := 0
	for i, value := range values {
		if i < maxValues {
			rows = append(rows, countRow{counts[value], value})
		} else {
			rest += counts[value]
		}
	}
	if rest > 0 {
		rows = append(rows, countRow{rest, "(all others)"})
	}
	return rows
}

func (a *app) printCounts(heading string, rows []countRow) {
	fmt.Fprintln(a.Stdout)
	termtext.PrintColumns(a.Stdout, func(line func(...string)) {
		line("COUNT", heading)
		for _, row := range rows {
			line(strconv.Itoa(row.count), row.label)
		}
	})
}

// idMask stands for a word that differs between errors that are counted together.
const idMask = "…"

// countSimilarErrors counts errors together if they differ only in ids, because most errors name their order or
// request. A word counts as an id if it has a digit, an @ or a long suffix as in cus_NffrFeUfNVxYzq, and occurs in at
// most a tenth of the errors. A common status code therefore still distinguishes two causes.
func countSimilarErrors(texts []string) map[string]int {
	texts = maskAWSRequestIDs(texts)
	candidate := regexp.MustCompile(`[\w.+-]*([\d@]|_[[:alpha:]]{12})[\w.+@-]*`)
	groups := map[string][]string{}
	for i, pattern := range maskRareWords(texts, candidate, max(1, len(texts)/10)) {
		groups[pattern] = append(groups[pattern], texts[i])
	}
	counts := map[string]int{}
	for _, group := range groups {
		label := maskRareWords(group, candidate, len(group)-1)[0] // Show every word that the whole group shares.
		counts[label] += len(group)
	}
	return counts
}

// maskAWSRequestIDs masks the ids in errors from the AWS SDK. It finds them by their labels, because a RequestID may
// have no digit, and S3's HostID contains slashes and so cannot be told from a URL's path.
func maskAWSRequestIDs(texts []string) (masked []string) {
	labeledID := regexp.MustCompile(`\b(RequestID|HostID): [^,\s]+`)
	for _, text := range texts {
		masked = append(masked, labeledID.ReplaceAllString(text, "$1: "+idMask))
	}
	return masked
}

// maskRareWords replaces each match of word that occurs in at most maxTexts of the texts.
func maskRareWords(texts []string, word *regexp.Regexp, maxTexts int) (masked []string) {
	textsWith := map[string]int{}
	for _, text := range texts {
		words := word.FindAllString(text, -1)
		slices.Sort(words)
		for _, w := range slices.Compact(words) {
			textsWith[w]++
		}
	}
	for _, text := range texts {
		masked = append(masked, word.ReplaceAllStringFunc(text, func(w string) string {
			if textsWith[w] <= maxTexts {
				return idMask
			}
			return w
		}))
	}
	return masked
}
