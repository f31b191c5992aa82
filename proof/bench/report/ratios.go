package report

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/proof/bench/contest"
)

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
