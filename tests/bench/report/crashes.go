package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/crash"
)

// CrashComparison holds the results of the crash benchmark in table row order. Each result counts the refund outcomes
// for one consumer program (a contender) whose workers were killed.
type CrashComparison []crash.TrialResult

// UpdatePage updates the crash summary in the repository at root.
func (c CrashComparison) UpdatePage(root string) error {
	return replaceMarkdownBlocks(root, outcomesPage, map[string]string{"crashes": c.summaryTable()})
}

// String renders the summary and the detailed tables as Markdown.
func (c CrashComparison) String() string { return c.summaryTable() + "\n" + c.outcomeCountTables() }

// summaryTable renders a table with one row per contender and one column per provider.
func (c CrashComparison) summaryTable() string {
	var b strings.Builder
	b.WriteString("| the provider … |")
	for _, p := range crash.ProviderKinds() {
		fmt.Fprintf(&b, " %v |", p)
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(crash.ProviderKinds())) + "\n")
	for _, name := range c.contenders() {
		fmt.Fprintf(&b, "| %s |", name)
		for _, p := range crash.ProviderKinds() {
			fmt.Fprintf(&b, " %s |", c.summaryCell(name, p))
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (c CrashComparison) contenders() []string {
	var names []string
	for _, r := range c {
		if !slices.Contains(names, r.Contender) {
			names = append(names, r.Contender)
		}
	}
	return names
}

func (c CrashComparison) summaryCell(contender string, p crash.ProviderKind) string {
	i := slices.IndexFunc(c, func(r crash.TrialResult) bool { return r.Contender == contender && r.Provider == p })
	if i < 0 {
		return "–"
	}
	return summarizeOutcomes(c[i].Counts)
}

// summarizeOutcomes formats the count of every outcome except "paid once".
func summarizeOutcomes(counts crash.OutcomeCounts) string {
	var parts []string
	for _, o := range crash.Outcomes() {
		n := counts.Total(o)
		switch {
		case n == 0 || o == crash.PaidOnce:
		case isSilentHarm(o):
			parts = append(parts, fmt.Sprintf("**%d %v**", n, o))
		default:
			parts = append(parts, fmt.Sprintf("%d %v", n, o))
		}
	}
	if len(parts) == 0 {
		parts = append(parts, "all paid once")
	}
	return strings.Join(parts, ", ")
}

// isSilentHarm reports whether o does harm that nobody is told about. Such counts are shown in bold.
func isSilentHarm(o crash.RefundOutcome) bool { return o == crash.PaidTwice || o == crash.Lost }

// outcomeCountTables renders one table per provider, with a column for each outcome.
func (c CrashComparison) outcomeCountTables() string {
	var tables []string
	for _, p := range crash.ProviderKinds() {
		var b strings.Builder
		fmt.Fprintf(&b, "**The provider %v.**\n\n| |", p)
		for _, o := range crash.Outcomes() {
			fmt.Fprintf(&b, " %v |", o)
		}
		b.WriteString(" which refunds were affected |\n")
		b.WriteString("|---|" + strings.Repeat("--:|", len(crash.Outcomes())) + "---|\n")
		for _, r := range c {
			if r.Provider != p {
				continue
			}
			fmt.Fprintf(&b, "| %s |", r.Contender)
			for _, o := range crash.Outcomes() {
				fmt.Fprintf(&b, " %d |", r.Counts.Total(o))
			}
			fmt.Fprintf(&b, " %s |\n", describeHarmfulFaults(r.Counts))
		}
		tables = append(tables, b.String())
	}
	return strings.Join(tables, "\n")
}

// describeHarmfulFaults lists the faults that led to an outcome other than PaidOnce.
func describeHarmfulFaults(t crash.OutcomeCounts) string {
	var parts []string
	for _, m := range crash.Faults() {
		n := 0
		for outcome, byFault := range t {
			if outcome != crash.PaidOnce {
				n += byFault[m]
			}
		}
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %v", n, m))
		}
	}
	return strings.Join(parts, ", ")
}
