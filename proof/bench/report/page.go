// Package report writes figures for people: a table, and bars.
package report

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/proof/bench/contest"
)

// A Page is about one comparison.
type Page struct {
	Machine                            string
	Rounds, Messages, Records, Workers int
	OwnKafka                           bool // not the one in the server process
	Figures                            []contest.Figures
}

const head = `# claimonce beside others

Written by ` + "`make bench-compare`" + `; how it measures, and what each figure means, is in
[proof/bench/README.md](../proof/bench/README.md). Figures of different runs cannot be
compared with each other, the ratios within one can.

%s. Medians of %d rounds, %d handlers at a time, over SQS %d messages a run and over Kafka %d%s.
`

// Write makes comparison.md and a plot for each transport in a folder.
func (p Page) Write(folder string) error {
	var b bytes.Buffer
	broker := ""
	if p.OwnKafka {
		broker = ", of an Apache Kafka"
	}
	fmt.Fprintf(&b, head, p.Machine, p.Rounds, p.Workers, p.Messages, p.Records, broker)
	var errs []error
	for _, transport := range []string{"SQS", "Kafka"} {
		figures := p.of(transport)
		if len(figures) == 0 {
			continue
		}
		plot := "comparison-" + strings.ToLower(transport) + ".svg"
		title := "CPU of the client for each message over " + transport + ", µs"
		fmt.Fprintf(&b, "\n## %s\n\n![%s](%s)\n\n", transport, title, plot)
		errs = append(errs, table(&b, figures), save(filepath.Join(folder, plot), bars(title, figures)))
	}
	return errors.Join(append(errs, save(filepath.Join(folder, "comparison.md"), b.Bytes()))...)
}

// Table writes the same figures without the plots.
func (p Page) Table(w io.Writer) error {
	fmt.Fprintf(w, "%s\n", p.Machine)
	var errs []error
	for _, transport := range []string{"SQS", "Kafka"} {
		if figures := p.of(transport); len(figures) > 0 {
			fmt.Fprintf(w, "\n%s\n\n", transport)
			errs = append(errs, table(w, figures))
			fmt.Fprint(w, ratios(figures))
		}
	}
	return errors.Join(errs...)
}

func (p Page) of(transport string) []contest.Figures {
	var out []contest.Figures
	for _, f := range p.Figures {
		if f.Transport == transport {
			out = append(out, f)
		}
	}
	return out
}

func save(file string, text []byte) error {
	if err := os.WriteFile(file, text, 0o644); err != nil { //nolint:gosec // a page for everybody
		return fmt.Errorf("writing the report: %w", err)
	}
	return nil
}

// table: the first contender is what the others are compared with.
func table(w io.Writer, figures []contest.Figures) error {
	var b strings.Builder
	b.WriteString("| | CPU µs a message (range) | of the first | messages/s | allocations | peak MiB | " +
		"calls for 1,000 messages | write units | does not guarantee |\n" +
		"|---|---|---|---|---|---|---|---|---|\n")
	for _, f := range figures {
		fmt.Fprintf(&b, "| %s | %.1f (%.1f to %.1f) | %.2f | %.0f | %s | %.0f | %s | %s | %s |\n",
			f.Name, f.CPU, f.CPUMin, f.CPUMax, f.CPU/figures[0].CPU, f.Throughput,
			known("%.0f", f.Mallocs), f.Peak, calls(f), known("%.2f", f.Units), f.Lacks)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// known: the JVM does not count allocations, a Kafka elsewhere no calls, and Kafka has no write units.
func known(format string, v float64) string {
	if v == 0 {
		return "–"
	}
	return fmt.Sprintf(format, v)
}

func calls(f contest.Figures) string {
	if f.AllCalls() == 0 {
		return "–"
	}
	parts := []string{fmt.Sprintf("%.1f:", 1000*f.AllCalls())}
	for _, name := range slices.Sorted(maps.Keys(f.Calls)) {
		if n := 1000 * f.Calls[name]; n >= 0.05 {
			parts = append(parts, fmt.Sprintf("%s %.1f", name, n))
		}
	}
	return strings.Join(parts, " ")
}

// ratios compares claimonce over SQS with each other contender that does the same work.
func ratios(figures []contest.Figures) string {
	byName := map[string]contest.Figures{}
	for _, f := range figures {
		byName[f.Name] = f
	}
	own, ok := byName["claimonce"]
	if !ok {
		return ""
	}
	var b strings.Builder
	b.WriteString("\n| claimonce against | CPU a message | messages/s |\n|---|--:|--:|\n")
	for _, name := range []string{"loop by hand", "Benthos, completion by hand", "Watermill, completion by hand"} {
		if other, ok := byName[name]; ok {
			fmt.Fprintf(&b, "| %s | %.2f | %.2f |\n", name, own.CPU/other.CPU, own.Throughput/other.Throughput)
		}
	}
	return b.String()
}

// ThisMachine is what a reader has to know of it.
func ThisMachine() string {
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
