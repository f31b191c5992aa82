// Package report writes benchmark results as Markdown tables and SVG plots.
package report

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/contest"
)

// CostComparison holds the settings and results of the cost benchmark.
type CostComparison struct {
	Machine                            string
	Rounds, Messages, Records, Workers int
	ApacheKafka                        bool // whether Apache Kafka was used instead of the fake broker
	Figures                            []contest.ContenderStats
}

// UpdatePage updates the transport's plot and its table in the repository at root.
func (c CostComparison) UpdatePage(root, transport string) error {
	figures := c.statsFor(transport)
	name := strings.ReplaceAll(strings.ToLower(transport), " ", "-")
	plot := "comparison-" + name + ".svg"
	title := "Worker CPU per message over " + transport + ", µs"
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\n![%s](%s)\n\n", c.caption(transport), title, plot)
	if err := costTable(&b, figures); err != nil {
		return err
	}
	if err := replaceMarkdownBlocks(root, costsPage, map[string]string{name: b.String()}); err != nil {
		return err
	}
	return saveFile(filepath.Join(root, costsFolder, plot), drawCPUBars(title, figures))
}

// caption describes how the results for transport were measured. Each transport has its own caption because it can be
// benchmarked separately.
func (c CostComparison) caption(transport string) string {
	load := fmt.Sprintf("%d messages per run", c.Messages)
	broker := "franz-go's fake broker"
	if c.ApacheKafka {
		broker = "Apache Kafka"
	}
	note := ""
	switch transport {
	case contest.Kafka:
		load = fmt.Sprintf("%d records per run, from %s", c.Records, broker)
		note = "\nThe figures of claimonce and Watermill include their in-memory stores."
	case contest.KafkaDynamoDB:
		load += ", from " + broker
	}
	return fmt.Sprintf("%s.\nMedians of %d rounds, with %d handlers at a time and %s.%s",
		c.Machine, c.Rounds, c.Workers, load, note)
}

// Table writes the results for all transports to w as Markdown tables, without plots.
func (c CostComparison) Table(w io.Writer) error {
	fmt.Fprintf(w, "%s\n", c.Machine)
	var errs []error
	for _, transport := range contest.Transports() {
		if figures := c.statsFor(transport); len(figures) > 0 {
			fmt.Fprintf(w, "\n%s\n\n", transport)
			errs = append(errs, costTable(w, figures))
		}
	}
	return errors.Join(errs...)
}

func (c CostComparison) statsFor(transport string) []contest.ContenderStats {
	var out []contest.ContenderStats
	for _, f := range c.Figures {
		if f.Transport == transport {
			out = append(out, f)
		}
	}
	return out
}

// costTable writes a table of each contender's costs, using the first contender as the baseline for relative CPU.
func costTable(w io.Writer, figures []contest.ContenderStats) error {
	var b strings.Builder
	b.WriteString("| | CPU µs per message (range) | relative CPU | messages/s | allocations | peak MiB | " +
		"calls per 1,000 messages | write units | limits |\n" +
		"|---|---|---|---|---|---|---|---|---|\n")
	for _, f := range figures {
		fmt.Fprintf(&b, "| %s | %.1f (%.1f to %.1f) | %.2f | %.0f | %s | %.0f | %s | %s | %s |\n",
			f.Name, f.CPU, f.CPUMin, f.CPUMax, f.CPU/figures[0].CPU, f.Throughput,
			formatOrDash("%.0f", f.Mallocs), f.Peak, formatCalls(f), formatOrDash("%.2f", f.Units), f.Lacks)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// formatOrDash formats v, or returns a dash if v is zero because it was not measured, as with allocations on the JVM.
func formatOrDash(format string, v float64) string {
	if v == 0 {
		return "–"
	}
	return fmt.Sprintf(format, v)
}

func formatCalls(f contest.ContenderStats) string {
	if f.CallsPerMessage() == 0 {
		return "–"
	}
	parts := []string{fmt.Sprintf("%.1f:", 1000*f.CallsPerMessage())}
	for _, name := range slices.Sorted(maps.Keys(f.Calls)) {
		if n := 1000 * f.Calls[name]; n >= 0.05 {
			parts = append(parts, fmt.Sprintf("%s %.1f", name, n))
		}
	}
	return strings.Join(parts, " ")
}

// DescribeMachine returns a summary of the CPU, platform, and Go version for use in table captions.
func DescribeMachine() string {
	model := "an unknown processor"
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(info)) {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	return fmt.Sprintf("%d processors (%s), %s/%s, %s",
		runtime.NumCPU(), model, runtime.GOOS, runtime.GOARCH, runtime.Version())
}
