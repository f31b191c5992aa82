package report

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/proof/bench/contest"
)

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
