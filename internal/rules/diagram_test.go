package rules_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The diagram of docs/how-it-works.md shows the common transitions, and a table below it shows the rest.
func TestStatesPageShowsExactlyTheRealTransitions(t *testing.T) {
	t.Parallel()
	documented, actual := documentedTransitions(t), actualTransitions()
	for transition, example := range actual {
		if !documented[transition] {
			t.Errorf("docs/how-it-works.md lacks %s, as in %q", transition, example)
		}
	}
	for transition := range documented {
		if actual[transition] == "" {
			t.Errorf("docs/how-it-works.md shows %s, but no event causes it", transition)
		}
	}
}

func documentedTransitions(t *testing.T) map[string]bool {
	t.Helper()
	page, err := os.ReadFile("../../docs/how-it-works.md")
	if err != nil {
		t.Fatal(err)
	}
	arrow := regexp.MustCompile(`(?m)^ +(\w+) -->\|.+\| (\w+)$`)
	tableRow := regexp.MustCompile(`(?m)^\| ([\w, ]+) → (\w+) \|`)
	transitions := map[string]bool{}
	for _, pattern := range []*regexp.Regexp{arrow, tableRow} {
		for _, match := range pattern.FindAllStringSubmatch(string(page), -1) {
			for from := range strings.SplitSeq(match[1], ", ") {
				transitions[from+" → "+match[2]] = true
			}
		}
	}
	return transitions
}

// actualTransitions applies every event to every kind of record, and returns an example of each change of state.
func actualTransitions() map[string]string {
	transitions := map[string]string{}
	for _, start := range startStates() {
		from := start.rec.State.String()
		if strings.HasPrefix(start.name, "expired") {
			continue // An expired record counts as absent, whatever its stored state is.
		}
		for _, e := range tableEvents() {
			decision := start.rules().Apply(&start.rec, e.event, noon)
			if decision.Write && decision.Next.State != start.rec.State {
				transitions[from+" → "+decision.Next.State.String()] = start.name + ": " + e.name
			}
		}
	}
	return transitions
}
