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

// This file collects the lines that the chaos test's workers print, so that the results can say why outcomes became
// unknown and how they were resolved.

// workerReports collects the events that workers report. It is informational only, because a worker can be killed
// between writing a record and reporting the write. Whether the test passes depends only on the records and the
// provider's journal.
type workerReports struct {
	mu         sync.Mutex
	deliveries map[string]int                   // delivery counts by outcome
	unknown    map[string]unknownOutcomeHistory // operations whose outcome was unknown at some point
}

// An unknownOutcomeHistory records how an operation's outcome became unknown and how it was resolved.
type unknownOutcomeHistory struct {
	history    []string
	resolvedBy string // the latest resolution; empty if none was reported
}

func newWorkerReports() *workerReports {
	return &workerReports{deliveries: map[string]int{}, unknown: map[string]unknownOutcomeHistory{}}
}

// parseLine parses a line that a worker wrote with [printDeliveryEvent] or [printTransitionEvent].
func (r *workerReports) parseLine(line string) {
	word, rest, _ := strings.Cut(line, " ")
	id, what, _ := strings.Cut(rest, " ")
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.unknown[id]
	switch word {
	case prefixDelivery:
		r.deliveries[rest]++
	case prefixUnknown:
		r.unknown[id] = unknownOutcomeHistory{append(d.history, "unknown by "+what), ""}
	case prefixResolved:
		r.unknown[id] = unknownOutcomeHistory{append(d.history, what), what}
	case prefixEnded: // If the operation is still unresolved, this is a late result. Otherwise it is from a retry.
		if len(d.history) > 0 && d.resolvedBy == "" {
			r.unknown[id] = unknownOutcomeHistory{append(d.history, what), what}
		}
	}
}

// countResolutions counts unknown outcomes by how they were resolved, and lists them.
func (r *workerReports) countResolutions(records map[dedupe.Key]finalRecordState) (by map[string]int, list string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	by = map[string]int{}
	var all strings.Builder
	for _, id := range slices.Sorted(maps.Keys(r.unknown)) {
		d := r.unknown[id]
		if d.resolvedBy == "" { // The worker was killed before it could report the resolution.
			d.resolvedBy = "untold " + records[parseOperationID(id)].state.String()
		}
		by[d.resolvedBy]++
		fmt.Fprintf(&all, "%s: %s; now %v\n", id, strings.Join(d.history, ", "), records[parseOperationID(id)].state)
	}
	return by, all.String()
}

// resolutionRows returns one row for each way in which unknown outcomes were resolved, most frequent first.
func resolutionRows(r runResult) []resultRow {
	sum := map[string]int{}
	for how, n := range r.Unknown {
		sum[describeTransitionReport(how)] += n
	}
	var lines []resultRow
	commonFirst := func(a, b string) int { return cmp.Or(sum[b]-sum[a], strings.Compare(a, b)) }
	for _, how := range slices.SortedFunc(maps.Keys(sum), commonFirst) {
		lines = append(lines, resultRow{"… " + how, sum[how]})
	}
	return lines
}

// describeTransitionReport turns a report from [printTransitionEvent] or the operator into prose.
func describeTransitionReport(report string) string {
	return strings.NewReplacer(
		"unknown by claim", "lease expired, as another delivery found",
		"unknown by begin_reconcile", "lease expired, as a reconciler found",
		"unknown by release", "its handler ended without a clear outcome",
		"unknown by fail", "declined after an unknown outcome",
		"resolve retryable", "lookup: not paid, so it ran again",
		"resolve found", "lookup: the step took effect, so the handler went on",
		"resolve completed", "lookup: paid",
		"complete completed", "its own worker reported the effect late",
		"release retryable", "its own worker gave it back late",
		"fail failed", "its own worker reported the decline late",
		"fail exhausted", "its own worker reported a decline that an operator had to confirm",
		"operator terminated", "an operator terminated it as declined",
		"untold ", "not reported, for example because of a kill; the record says ",
	).Replace(report)
}
