package compare

import (
	"maps"
	"slices"
)

// maxLinesPerBooking is how many lines of one export can share the ID of a single booking, such as its stages and
// partial returns.
const maxLinesPerBooking = 20

// A batch holds the lines that contain an ID that is too common to identify one payment, such as the ID of a bulk
// transfer. They are matched to steps only by key. Matching them by ID would let one declined line cancel every payment
// in the batch, and would take quadratic time. A line that no key accounts for makes the comparison inconclusive.
type batch struct {
	lines     []int32
	accounted int // The lines before this index are known to be matched.

	hasStepWithoutLine bool // A step recorded the batch's ID, but no line has its key.
}

// batchOf returns the batch with the given ID, or nil if the ID identifies one booking.
func (idx *statementIndex) batchOf(id searchToken) *batch {
	own, mentions := idx.byID.pairsOf(id), idx.byMentionedID.pairsOf(id)
	if len(own)+len(mentions) <= maxLinesPerBooking {
		return nil
	}
	b, known := idx.batches[id]
	if !known {
		lines := slices.Concat(idx.byID.find(id), idx.byMentionedID.find(id))
		slices.Sort(lines)
		if lines = slices.Compact(lines); idx.mostLinesInOneExport(lines) > maxLinesPerBooking {
			b = &batch{lines: lines}
		}
		idx.batches[id] = b
	}
	return b
}

// mostLinesInOneExport counts each export separately, because any number of overlapping exports can repeat a booking.
func (idx *statementIndex) mostLinesInOneExport(lines []int32) (most int) {
	type export struct {
		file  string
		index int
	}
	counts := map[export]int{}
	for _, i := range lines {
		e := export{idx.lines[i].File, idx.lines[i].metadata().exportIndex}
		counts[e]++
		most = max(most, counts[e])
	}
	return most
}

// isSharedByKeys reports whether payments with different keys have the given ID, as they do even in a small batch.
func (idx *statementIndex) isSharedByKeys(id searchToken) bool {
	payments := slices.DeleteFunc(idx.byID.find(id), func(i int32) bool {
		return idx.lines[i].Status != LinePaid || !containsDownstreamKey(idx.lines[i].Reference)
	})
	return slices.ContainsFunc(payments, func(i int32) bool {
		return !haveCommonKey(idx.lines[i].Reference, idx.lines[payments[0]].Reference)
	})
}

// mayBeInBatch reports whether a step that recorded id could be one of the unmatched lines of a batch, in which case it
// must not be reported as missing. Call it after all lines have been matched.
func (idx *statementIndex) mayBeInBatch(id string) bool {
	b := idx.batches[searchTokenOfID(id)]
	if b == nil {
		return false
	}
	for b.accounted < len(b.lines) && idx.flags[b.lines[b.accounted]].matched {
		b.accounted++
	}
	b.hasStepWithoutLine = true
	return b.accounted < len(b.lines)
}

// unclearBatchLines returns the unmatched lines that may belong to any step of a batch. A payment or a decline with an
// unknown key belongs to another system or a lost record, unless a step of the batch has no line of its own.
func (idx *statementIndex) unclearBatchLines() map[int32]bool {
	unclear := map[int32]bool{}
	for _, b := range idx.batches {
		if b == nil {
			continue
		}
		for _, i := range b.lines {
			flags := idx.flags[i]
			if !flags.matched && (!flags.hasKey || idx.lines[i].Status == LineReturned || b.hasStepWithoutLine) {
				unclear[i] = true
			}
		}
	}
	return unclear
}

func (idx *statementIndex) batchProblems() []string {
	var locations []string
	for _, i := range slices.Sorted(maps.Keys(idx.unclearBatchLines())) {
		locations = append(locations, idx.lines[i].location())
	}
	return describeProblemLocations("these lines have the id of a whole batch but no step's key, "+
		"so they may pay or reverse any step in it; do not pay anything yet, and get a statement "+
		"with the downstream key or a unique id on each line", locations)
}
