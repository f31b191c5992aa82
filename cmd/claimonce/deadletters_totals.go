package main

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/claimonce/claimonce/internal/triage"
)

// printTotals summarizes a preview that is too long to read, by the values that --only and --last-error select.
func (a *app) printTotals(deadLetters []triage.DeadLetter) {
	const longPreview = 20
	if len(deadLetters) <= longPreview {
		return
	}
	reasons := map[string]int{}
	var lastErrors []string
	for _, l := range deadLetters {
		reasons[reasonCell(l)]++
		if text := l.OwnLastError(); text != "" {
			lastErrors = append(lastErrors, text)
		}
	}
	a.printMostCommon("REASON (select with --only)", reasons, len(deadLetters))
	if len(lastErrors) > 0 {
		const heading = "LAST ERROR (select with --last-error and a part of the text; " + idMask + " stands for an id)"
		a.printMostCommon(heading, countSimilarErrors(lastErrors), len(deadLetters))
	}
}

// printMostCommon prints the highest counts, and one more for the rest of the total.
func (a *app) printMostCommon(heading string, counts map[string]int, total int) {
	const maxValues = 5
	values := slices.SortedFunc(maps.Keys(counts), func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	fmt.Fprintln(a.stdout)
	printColumns(a.stdout, func(line func(...string)) {
		line("COUNT", heading)
		rest := total
		for _, value := range values[:min(len(values), maxValues)] {
			line(strconv.Itoa(counts[value]), value)
			rest -= counts[value]
		}
		if rest > 0 {
			line(strconv.Itoa(rest), "(all others)")
		}
	})
}

// idMask stands for a word that differs between errors that are counted together.
const idMask = "…"

// countSimilarErrors counts errors together if they differ only in ids, because most errors name their order or
// request. A word counts as an id if it has a digit, an @ or a long suffix as in cus_NffrFeUfNVxYzq, and occurs in at
// most a tenth of the errors. A common status code therefore still distinguishes two causes.
func countSimilarErrors(texts []string) map[string]int {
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
