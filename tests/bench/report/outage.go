package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/crash"
)

// OutageComparison holds the results of the trials in which the provider has an outage.
type OutageComparison struct {
	Environment string                    // describes the machine and the servers
	Results     []crash.OutageTrialResult // in row order
}

// UpdatePage updates the outage results in the repository at root.
func (c OutageComparison) UpdatePage(root string) error {
	return replaceMarkdownBlocks(root, outcomesPage, map[string]string{
		"whole API": c.wholeAPITable(), "payments only": c.paymentsOnlyTable(),
	})
}

// String renders the results as Markdown.
func (c OutageComparison) String() string { return c.wholeAPITable() + "\n" + c.paymentsOnlyTable() }

// wholeAPITable has a row for each trial in which the whole API is down.
func (c OutageComparison) wholeAPITable() string {
	var b strings.Builder
	b.WriteString(c.Environment + "\n\n")
	b.WriteString("| the API is … | contender | outcome | failed payment requests | median | mean | longest |\n")
	b.WriteString("|---|---|---|--:|--:|--:|--:|\n")
	var previous string
	for _, r := range c.Results {
		if !r.Kind.AffectsWholeAPI() {
			continue
		}
		label, paid := r.Kind.String(), r.TimeToPay
		if label == previous {
			label = ""
		}
		previous = r.Kind.String()
		fmt.Fprintf(&b, "| %s | %s | %s | %d | %.0f | %.0f | %.0f |\n", label, r.Contender, summarizeOutcomes(r.Counts),
			r.Failed, paid.Median.Seconds(), paid.Mean.Seconds(), paid.Longest.Seconds())
	}
	return b.String()
}

// paymentsOnlyTable has a column for each kind of outage in which the search responds, and a row for each contender.
func (c OutageComparison) paymentsOnlyTable() string {
	kinds := slices.DeleteFunc(crash.OutageKinds(), crash.OutageKind.AffectsWholeAPI)
	var b strings.Builder
	b.WriteString("| |")
	for _, kind := range kinds {
		fmt.Fprintf(&b, " %v |", kind)
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(kinds)) + "\n")
	var shown []string
	for _, r := range c.Results {
		if r.Kind.AffectsWholeAPI() || slices.Contains(shown, r.Contender) {
			continue
		}
		shown = append(shown, r.Contender)
		fmt.Fprintf(&b, "| %s |", r.Contender)
		for _, kind := range kinds {
			fmt.Fprintf(&b, " %s |", c.settledCell(r.Contender, kind))
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (c OutageComparison) settledCell(contender string, kind crash.OutageKind) string {
	for _, r := range c.Results {
		if r.Contender == contender && r.Kind == kind {
			return fmt.Sprintf("%s, %.0f s", summarizeOutcomes(r.Counts), r.Settled.Seconds())
		}
	}
	return "–"
}
