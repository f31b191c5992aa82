package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
)

// reports holds what the workers have reported. A worker killed between a write and its report leaves a gap, so reports
// prove nothing. The verdict uses the records and the provider's journal.
type reports struct {
	mu         sync.Mutex
	deliveries map[string]int            // by outcome
	unknown    map[string]unknownOutcome // operations that were unknown at some point
}

// An unknownOutcome is the history of an operation that was unknown.
type unknownOutcome struct {
	story []string
	by    string // the latest resolution; empty if none was reported
}

func newReports() *reports {
	return &reports{deliveries: map[string]int{}, unknown: map[string]unknownOutcome{}}
}

// add parses a line that a worker wrote with [reportDelivery] or [reportDecision].
func (r *reports) add(line string) {
	word, rest, _ := strings.Cut(line, " ")
	id, what, _ := strings.Cut(rest, " ")
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.unknown[id]
	switch word {
	case saysDelivery:
		r.deliveries[rest]++
	case saysUnknown:
		r.unknown[id] = unknownOutcome{append(d.story, "unknown by "+what), ""}
	case saysResolved:
		r.unknown[id] = unknownOutcome{append(d.story, what), what}
	}
}

// resolutions counts unknown outcomes by how they were resolved, and lists them.
func (r *reports) resolutions(records map[dedupe.Key]ending) (by map[string]int, list string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	by = map[string]int{}
	var all strings.Builder
	for _, id := range slices.Sorted(maps.Keys(r.unknown)) {
		d := r.unknown[id]
		if d.by == "" { // the resolver was killed before it reported
			d.by = "untold " + records[keyOf(id)].state.String()
		}
		by[d.by]++
		fmt.Fprintf(&all, "%s: %s; now %v\n", id, strings.Join(d.story, ", "), records[keyOf(id)].state)
	}
	return by, all.String()
}

// resolutions says how unknown outcomes were resolved, the most frequent first.
func resolutions(all []result) []line {
	sum := map[string]int{}
	for _, r := range all {
		for how, n := range r.Unknown {
			sum[inWords(how)] += n
		}
	}
	var lines []line
	commonFirst := func(a, b string) int { return cmp.Or(sum[b]-sum[a], strings.Compare(a, b)) }
	for _, how := range slices.SortedFunc(maps.Keys(sum), commonFirst) {
		lines = append(lines, line{how, sum[how]})
	}
	return lines
}

// stories lists each unknown outcome under its story.
func stories(all []result) string {
	keys := map[string][]string{}
	for _, r := range all {
		for l := range strings.Lines(r.Stories) {
			key, story, _ := strings.Cut(strings.TrimSpace(l), ": ")
			keys[story] = append(keys[story], key)
		}
	}
	var b strings.Builder
	commonFirst := func(a, b string) int { return cmp.Or(len(keys[b])-len(keys[a]), strings.Compare(a, b)) }
	for _, story := range slices.SortedFunc(maps.Keys(keys), commonFirst) {
		fmt.Fprintf(&b, "%s: %d\n", inWords(story), len(keys[story]))
		last := ""
		for _, key := range keys[story] {
			run, n, _ := strings.Cut(key, "-")
			if run != last {
				if last != "" {
					b.WriteString("\n")
				}
				fmt.Fprintf(&b, "   %s:", run)
				last = run
			}
			fmt.Fprintf(&b, " %s", n)
		}
		b.WriteString("\n\n")
	}
	return b.String()
}

// inWords turns a report from [reportDecision] or the operator into prose.
func inWords(report string) string {
	return strings.NewReplacer(
		"unknown by claim", "abandoned, as another delivery found",
		"unknown by take", "abandoned, as a reconciler found",
		"unknown by release", "its handler ended in doubt", "unknown by fail", "declined after a doubt",
		"resolve retryable", "a reconciler asked: not paid, so it ran again",
		"resolve found", "a reconciler asked: the step took effect, so the handler went on",
		"resolve completed", "a reconciler asked: paid",
		"complete completed", "its own worker reported the effect late",
		"release retryable", "its own worker gave it back late",
		"fail failed", "its own worker reported the decline late",
		"operator terminated", "an operator terminated it as declined",
		"untold ", "not reported, for example because of a kill; the record says ",
	).Replace(report)
}
