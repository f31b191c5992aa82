package report

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/proof/bench/contest"
)

// targets compares claimonce over SQS with each other contender that does the same work.
func targets(figures []contest.Figures) string {
	byName := map[string]contest.Figures{}
	for _, f := range figures {
		byName[f.Name] = f
	}
	own, ok := byName["claimonce"]
	if !ok {
		return ""
	}
	var b strings.Builder
	b.WriteString("\n| claimonce against | CPU a message | messages/s | aim |\n|---|--:|--:|---|\n")
	for _, t := range []struct{ name, aim string }{
		{"loop by hand", "CPU 0.55, messages/s 1.1"},
		{"Benthos, completion by hand", "CPU 0.5"},
		{"Watermill, completion by hand", "CPU 0.5"},
		{"floor", "CPU 4"},
		{"floor with signer", ""},
		{"claimonce, SDK only", ""},
	} {
		if other, ok := byName[t.name]; ok {
			fmt.Fprintf(&b, "| %s | %.2f | %.2f | %s |\n",
				t.name, own.CPU/other.CPU, own.Throughput/other.Throughput, t.aim)
		}
	}
	return b.String()
}
