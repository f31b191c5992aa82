// Package guard detects regressions in allocations and calls per message by comparing them with a baseline file.
package guard

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
)

// CostBaseline maps the name of each measurement to its cost per message.
type CostBaseline map[string]float64

// tolerance is the fraction by which a measurement may exceed the baseline.
const tolerance = 0.05

// KeepMin stores v under name unless a lower value is already present.
func (c CostBaseline) KeepMin(name string, v float64) {
	if old, ok := c[name]; !ok || v < old {
		c[name] = v
	}
}

// Compare checks got against the baseline. problems describes the measurements that exceed the tolerance or are missing
// from either set. better describes those that improved enough that the baseline should be updated.
func (c CostBaseline) Compare(got CostBaseline) (problems, better []string) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		is, ok := got[name]
		switch want := c[name]; {
		case !ok:
			problems = append(problems, name+": not measured")
		case is > want*(1+tolerance):
			problems = append(problems, fmt.Sprintf("%s: got %.3f, baseline is %.3f", name, is, want))
		case is < want*(1-tolerance):
			better = append(better, fmt.Sprintf("%s: improved to %.3f from %.3f; update the baseline",
				name, is, want))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(got)) {
		if _, ok := c[name]; !ok {
			problems = append(problems, name+": missing from the baseline")
		}
	}
	return problems, better
}

const comment = "# Baseline costs per message; make bench-check allows up to 5% more. " +
	"Rewritten by make bench-check ARGS=-rewrite\n"

// Write saves the baseline to file.
func (c CostBaseline) Write(file string) error {
	var b strings.Builder
	b.WriteString(comment)
	for _, name := range slices.Sorted(maps.Keys(c)) {
		fmt.Fprintf(&b, "%s: %.3f\n", name, c[name])
	}
	if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil { //nolint:gosec // the baseline is public
		return fmt.Errorf("writing the baseline: %w", err)
	}
	return nil
}

// ReadBaseline reads a baseline saved by [CostBaseline.Write].
func ReadBaseline(file string) (CostBaseline, error) {
	text, err := os.ReadFile(file) //nolint:gosec // the path comes from a command-line flag
	if err != nil {
		return nil, fmt.Errorf("reading the baseline: %w", err)
	}
	f := CostBaseline{}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		i := strings.LastIndex(line, ": ")
		if i < 0 {
			return nil, fmt.Errorf("%s: line %q has no value", file, line)
		}
		figure, err := strconv.ParseFloat(strings.TrimSpace(line[i+2:]), 64)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		f[line[:i]] = figure
	}
	return f, nil
}
