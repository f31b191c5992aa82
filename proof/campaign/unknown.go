package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// settlements says how unknown outcomes were resolved, the most frequent first.
func settlements(all []result) []line {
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
				fmt.Fprintf(&b, "%s   %s:", map[bool]string{false: "\n"}[last == ""], run)
				last = run
			}
			fmt.Fprintf(&b, " %s", n)
		}
		b.WriteString("\n\n")
	}
	return b.String()
}

// inWords turns a report from [decided] or the operator into prose.
func inWords(told string) string {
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
		"operator failed", "a person resolved it as declined",
		"untold ", "not reported, for example because of a kill; the record says ",
	).Replace(told)
}
