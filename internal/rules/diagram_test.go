package rules_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// rareTransitions returns the state transitions that are omitted from the diagram in docs/states.md.
func rareTransitions() []string {
	return []string{
		// An operator terminates the operation. The first transition also occurs when a job gives up after an attempt
		// with an unknown outcome.
		"in_progress → terminated", "unknown → terminated", "failed → terminated",
		// An operator corrects a record that was imported by mistake.
		"completed → terminated",
		// An operator allows a retry.
		"failed → retryable", "terminated → retryable",
		// An operator resolves the operation, or a stalled worker reports its success late.
		"retryable → completed", "failed → completed", "terminated → completed",
		// A worker cancels a first claim that got no response from the store.
		"absent → retryable",
		// The provider may have forgotten the key, or a stalled worker reports an unknown outcome late.
		"retryable → unknown",
		// A stalled worker reports a decline late, or a reconciler has voided the key and fails the operation.
		"unknown → failed",
	}
}

func TestDocumentedTransitionsMatchActualTransitions(t *testing.T) {
	t.Parallel()
	documented, actual := documentedTransitions(t), actualTransitions()
	for transition, example := range actual {
		if !documented[transition] {
			t.Errorf("%s is missing from docs/states.md and rareTransitions; example: %q", transition, example)
		}
	}
	for transition := range documented {
		if actual[transition] == "" {
			t.Errorf("docs/states.md or rareTransitions lists %s, but no event causes it", transition)
		}
	}
}

func documentedTransitions(t *testing.T) map[string]bool {
	t.Helper()
	page, err := os.ReadFile("../../docs/states.md")
	if err != nil {
		t.Fatal(err)
	}
	arrow := regexp.MustCompile(`(?m)^ +(\w+) -->\|.+\| (\w+)$`)
	transitions := map[string]bool{}
	for _, match := range arrow.FindAllStringSubmatch(string(page), -1) {
		transitions[match[1]+" → "+match[2]] = true
	}
	for _, transition := range rareTransitions() {
		transitions[transition] = true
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
