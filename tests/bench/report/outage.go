package report

import (
	"fmt"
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
	return replaceMarkdownBlocks(root, outcomesPage, map[string]string{"outage": c.String()})
}

// String renders one Markdown table for each kind of outage.
func (c OutageComparison) String() string {
	var b strings.Builder
	b.WriteString(c.Environment + "\n")
	for _, kind := range crash.OutageKinds() {
		fmt.Fprintf(&b, "\n**The %v.**\n\n| | calls that failed |", kind)
		for _, o := range crash.Outcomes() {
			fmt.Fprintf(&b, " %v |", o)
		}
		b.WriteString(" seconds to settle |\n|---|--:|" + strings.Repeat("--:|", len(crash.Outcomes())) + "--:|\n")
		for _, r := range c.Results {
			if r.Kind == kind {
				b.WriteString(outageRow(r))
			}
		}
	}
	return b.String()
}

func outageRow(r crash.OutageTrialResult) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s | %d |", r.Contender, r.Failed)
	for _, o := range crash.Outcomes() {
		if n := r.Counts.Total(o); n > 0 && isSilentHarm(o) {
			fmt.Fprintf(&b, " **%d** |", n)
		} else {
			fmt.Fprintf(&b, " %d |", n)
		}
	}
	fmt.Fprintf(&b, " %.0f |\n", r.Settled.Seconds())
	return b.String()
}
