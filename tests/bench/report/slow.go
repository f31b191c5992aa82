package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/crash"
)

// SlowComparison holds the results of the trials against slow providers.
type SlowComparison struct {
	Environment string                  // describes the machine and the servers
	Results     []crash.SlowTrialResult // in column order; each column has a tuned result
}

// UpdatePage updates the outcomes and the recovery times in the repository at root.
func (c SlowComparison) UpdatePage(root string) error {
	blocks := map[string]string{"slow": c.outcomeTables(), "recovery": c.timeTables()}
	return replaceMarkdownBlocks(root, slowPage, blocks)
}

// String renders the outcomes and the recovery times as Markdown.
func (c SlowComparison) String() string { return c.outcomeTables() + "\n" + c.timeTables() }

func (c SlowComparison) outcomeTables() string {
	parts := []string{c.Environment + "\n"}
	for _, p := range crash.SlowProviders() {
		parts = append(parts, c.table(p, "---", outcomeCell))
	}
	return strings.Join(parts, "\n")
}

// timeTables omits the instant search. It has the same limit as the lagging one, so tuned contenders wait just as long.
func (c SlowComparison) timeTables() string {
	return c.table(crash.LaggingSearch, "--:", timeCell) + "\n" + c.table(crash.ExpiringKeys, "--:", timeCell)
}

// A cellFunc formats a contender's results for one scenario. untuned is the zero value if it only ran tuned.
type cellFunc func(tuned, untuned crash.ScenarioResult) string

// table renders a table with one row per scenario and one column per contender.
func (c SlowComparison) table(p crash.SlowProvider, alignment string, cell cellFunc) string {
	var names []string
	for _, r := range c.Results {
		if r.Provider == p && !slices.Contains(names, r.Contender) {
			names = append(names, r.Contender)
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "**The provider %v.**\n\n| | %s |\n", p, strings.Join(names, " | "))
	fmt.Fprintf(&b, "|---|%s\n", strings.Repeat(alignment+"|", len(names)))
	for _, s := range p.Scenarios() {
		fmt.Fprintf(&b, "| %v |", s)
		for _, name := range names {
			fmt.Fprintf(&b, " %s |", cell(c.resultsOf(name, p, s)))
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (c SlowComparison) resultsOf(
	contender string, p crash.SlowProvider, s crash.Scenario,
) (tuned, untuned crash.ScenarioResult) {
	for _, r := range c.Results {
		switch {
		case r.Contender != contender || r.Provider != p:
		case r.Tuned:
			tuned = r.Scenarios[s]
		default:
			untuned = r.Scenarios[s]
		}
	}
	return tuned, untuned
}

// outcomeCell uses "if tuned" only if tuning prevented double payments. It spells out any other difference.
func outcomeCell(tuned, untuned crash.ScenarioResult) string {
	with, without := formatOutcomes(tuned), formatOutcomes(untuned)
	switch {
	case without == "" || without == with:
		return with
	case allEndedAs(untuned, crash.PaidTwice) && tuned.Outcomes[crash.PaidTwice] == 0:
		return with + ", if tuned"
	}
	return "tuned: " + with + "; untuned: " + without
}

// formatOutcomes names the outcome of a scenario's refunds, with counts if they did not all end the same way.
func formatOutcomes(r crash.ScenarioResult) string {
	labels := [...]string{
		crash.PaidOnce: "once", crash.PaidTwice: "**twice**", crash.Lost: "**lost**",
		crash.NeedsAttention: "operator", crash.DeadLetter: "dead letter",
	}
	var parts []string
	for _, o := range crash.Outcomes() {
		if allEndedAs(r, o) {
			return labels[o]
		}
		if n := r.Outcomes[o]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, labels[o]))
		}
	}
	return strings.Join(parts, ", ")
}

// timeCell shows a time only if every refund was paid once, so that a quick double payment doesn't look like a win.
func timeCell(tuned, untuned crash.ScenarioResult) string {
	cell := "–"
	if allEndedAs(tuned, crash.PaidOnce) {
		cell = fmt.Sprintf("%.0f", tuned.Queued.Seconds())
	}
	if allEndedAs(untuned, crash.PaidOnce) {
		cell += fmt.Sprintf(" (%.0f)", untuned.Queued.Seconds())
	}
	return cell
}

func allEndedAs(r crash.ScenarioResult, o crash.RefundOutcome) bool {
	return len(r.Outcomes) == 1 && r.Outcomes[o] > 0
}
