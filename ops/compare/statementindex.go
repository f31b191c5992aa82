package compare

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/store"
)

// This file matches the lines of a statement to steps. Downstream keys are hashes and are not stored, so the index
// derives every key that a step may have used and looks each one up.

// statementIndex looks up statement lines by downstream key or provider ID, and tracks which lines have been matched to
// a step.
//
// Lines are identified by their position in the lines slice. The lookup tables are sorted slices, which use a third as
// much memory as maps.
type statementIndex struct {
	lines             []StatementLine
	byKey, byID       linesBySearchToken
	byMentionedID     linesBySearchToken // by IDs that appear anywhere in a line's text
	flags             []lineMatchFlags
	unmatchedKeyLines int // number of unmatched lines that may contain a key
	repeatedLines     int // number of lines that distinctBookings dropped as repeats

	unclassified map[int32]bool // unclassified lines that belong to a step or may be payments
	conflicts    []string       // pairs of lines that may or may not describe the same payment

	// batches has an entry for each ID that was looked up and appears on many lines. The value is nil unless the ID
	// belongs to a batch.
	batches map[searchToken]*batch
}

type lineMatchFlags struct {
	mayHaveKey        bool // At least one cell contains digits that could be a key.
	hasKey            bool // The line's reference looks like a key or contains a known step's key.
	matched           bool // The line belongs to a known step.
	isRecordedBooking bool // The line has a step's key and is the payment that the step recorded.

	paysStep, paysSeveralSteps bool // The line is the only payment of at least one step, or of at least two.
}

type linesBySearchToken []tokenLinePair

type tokenLinePair struct {
	token searchToken
	line  int32
}

func newStatementIndex(lines []StatementLine) *statementIndex {
	idx := &statementIndex{
		lines: lines, flags: make([]lineMatchFlags, len(lines)), unclassified: map[int32]bool{},
		batches: map[searchToken]*batch{},
		byKey:   make(linesBySearchToken, 0, len(lines)), byID: make(linesBySearchToken, 0, len(lines)),
	}
	for i, line := range lines {
		idx.addToIndexes(int32(i), line) // i cannot overflow: two billion lines would not fit in memory.
	}
	for _, pairs := range []linesBySearchToken{idx.byKey, idx.byID, idx.byMentionedID} {
		slices.SortFunc(pairs, func(a, b tokenLinePair) int { return bytes.Compare(a.token[:], b.token[:]) })
	}
	return idx
}

func (idx *statementIndex) addToIndexes(i int32, line StatementLine) {
	keys, _ := extractKeyTokens(line.searchText())
	for _, key := range keys {
		idx.byKey = append(idx.byKey, tokenLinePair{key, i})
	}
	// Index an ignored line, such as a fee, only by key, and don't count it as unmatched.
	if line.Status == LineIgnored {
		return
	}
	if len(keys) > 0 {
		idx.flags[i] = lineMatchFlags{mayHaveKey: true, hasKey: containsDownstreamKey(line.Reference)}
		idx.unmatchedKeyLines++
	}
	if line.ID != "" {
		idx.byID = append(idx.byID, tokenLinePair{searchTokenOfID(line.ID), i})
	}
	// A payment that has a key is looked up by that key. Any other line, such as a return, might refer to its payment
	// only through an ID in its description.
	if line.Status != LinePaid || !idx.flags[i].hasKey {
		for _, id := range extractIDTokens(line.searchText()) {
			idx.byMentionedID = append(idx.byMentionedID, tokenLinePair{id, i})
		}
	}
}

// pairsOf returns the part of the table that has the token t.
func (l linesBySearchToken) pairsOf(t searchToken) linesBySearchToken {
	start, found := slices.BinarySearchFunc(l, t, func(p tokenLinePair, t searchToken) int {
		return bytes.Compare(p.token[:], t[:])
	})
	if !found {
		return nil
	}
	l = l[start:]
	return l[:sort.Search(len(l), func(i int) bool { return l[i].token != t })]
}

func (l linesBySearchToken) find(t searchToken) (lines []int32) {
	for _, pair := range l.pairsOf(t) {
		lines = append(lines, pair.line)
	}
	return lines
}

// keyEpochAndGeneration holds the counters that are hashed into a downstream key. Incrementing any of them gives the
// next retry a new key. generation increases when a reconciler makes the provider reject the old key, keyEpoch when an
// operator allows a retry, and stepEpoch when the provider has cached an error under the old key.
type keyEpochAndGeneration struct{ generation, keyEpoch, stepEpoch int }

// A keySearchRange specifies which keys to try in addition to those derived from a record's counters. The zero value
// adds none.
type keySearchRange struct {
	firstKeyEpoch   int
	extraIncrements int // maximum number of additional increments, summed over all counters
}

// keySearchRanges returns the ranges to try, most likely first, when a record's counters are unknown, for example after
// a restore from backup. The ranges derive 1, 35 and 20 keys per step, so try each one only if unmatched lines remain.
func keySearchRanges() []keySearchRange {
	return []keySearchRange{
		{},
		{extraIncrements: rules.MaxLostKeyRotations},
		// When an operator retries an imported operation, its key epoch jumps past MaxLostKeyRotations. Search from
		// that epoch too, counting the jump as one of the allowed increments.
		{firstKeyEpoch: rules.MaxLostKeyRotations + 1, extraIncrements: rules.MaxLostKeyRotations - 1},
	}
}

// A lineKeyMatch identifies a line that contains one of a step's downstream keys.
type lineKeyMatch struct {
	line int32
	// mentionOnly is true if the line merely mentions the step, because it is an ignored line or a payment made under a
	// different key.
	mentionOnly bool
}

// directlyMatchedLines returns the lines that belong to the step, omitting those that merely mention it.
func directlyMatchedLines(matches []lineKeyMatch) (lines []int32) {
	for _, m := range matches {
		if !m.mentionOnly {
			lines = append(lines, m.line)
		}
	}
	return lines
}

// markLinesOfRecordedPayment flags the lines that represent the booking that a step recorded. Such lines may also refer
// to other steps; for example, a card capture refers to its authorization hold.
func (idx *statementIndex) markLinesOfRecordedPayment(matches []lineKeyMatch, id string) {
	for _, i := range directlyMatchedLines(matches) {
		line := idx.lines[i]
		// id is the provider ID that the step recorded. If the step or the line has no ID, accept any payment that has
		// the step's key.
		if line.idEquals(id) || line.Status == LinePaid && (id == "" || line.ID == "") {
			idx.flags[i].isRecordedBooking = true
		}
	}
}

// matchKeys calls matchKey for every key that a step may have used. It tries all counter values up to maxCounters, plus
// the additional values that s allows.
func (idx *statementIndex) matchKeys(
	key store.Key, step string, maxCounters keyEpochAndGeneration, s keySearchRange,
) (lines []lineKeyMatch) {
	forEachDownstreamKey(key, step, maxCounters, s, func(t searchToken) { lines = append(lines, idx.matchKey(t)...) })
	return lines
}

// mentionsRecord reports whether any line contains the downstream key or provider ID of one of rec's steps. It reads
// only the immutable lookup tables, so it is safe to call concurrently with any other method.
func (idx *statementIndex) mentionsRecord(rec *store.Record) (found bool) {
	check := func(key searchToken) { found = found || len(idx.byKey.pairsOf(key)) > 0 }
	for _, step := range stepsOf(rec) {
		forEachDownstreamKey(rec.Key, step.Name, keyEpochAndGenerationOf(rec, step), keySearchRange{}, check)
		if !found && step.ProviderID != "" {
			id := searchTokenOfID(step.ProviderID)
			found = len(idx.byID.pairsOf(id)) > 0 || len(idx.byMentionedID.pairsOf(id)) > 0
		}
	}
	return found
}

// forEachDownstreamKey calls visit for every downstream key that a step may have used. See matchKeys.
func forEachDownstreamKey(
	key store.Key, step string, maxCounters keyEpochAndGeneration, s keySearchRange, visit func(searchToken),
) {
	maxCounters.keyEpoch = max(maxCounters.keyEpoch, s.firstKeyEpoch)
	rec := store.Record{Key: key, Steps: []store.Step{{Name: step}}}
	for generation := range maxCounters.generation + s.extraIncrements + 1 {
		afterGeneration := s.extraIncrements - max(generation-maxCounters.generation, 0)
		for keyEpoch := s.firstKeyEpoch; keyEpoch <= maxCounters.keyEpoch+afterGeneration; keyEpoch++ {
			afterKeyEpoch := afterGeneration - max(keyEpoch-maxCounters.keyEpoch, 0)
			for stepEpoch := range maxCounters.stepEpoch + afterKeyEpoch + 1 {
				rec.Downstream.KeyEpoch = keyEpoch
				rec.Steps[0].Epoch = stepEpoch
				visit(searchTokenOfKey(rec.DownstreamKey(step, generation)))
			}
		}
	}
}

// matchKey returns the lines that contain key in any cell, but marks a line as matched only if key is in its reference.
// The other lines can still match other steps, because a refund's row often includes the key of the original charge.
func (idx *statementIndex) matchKey(key searchToken) (matches []lineKeyMatch) {
	for _, i := range idx.byKey.find(key) {
		line := idx.lines[i]
		keys, hasKey := extractKeyTokens(line.Reference)
		inReference := slices.Contains(keys, key)
		// Neither a fee nor a payment with a different key in its reference counts as this step's payment.
		mentionOnly := line.Status == LineIgnored || line.Status == LinePaid && hasKey && !inReference
		if inReference && !mentionOnly {
			idx.flags[i].hasKey = true
			idx.markMatched(i)
		}
		matches = append(matches, lineKeyMatch{i, mentionOnly})
	}
	return matches
}

// markMatched records that the given lines belong to a step. A line can contain several keys, so it may be matched more
// than once.
func (idx *statementIndex) markMatched(found ...int32) {
	for _, i := range found {
		if idx.flags[i].mayHaveKey && !idx.flags[i].matched {
			idx.unmatchedKeyLines--
		}
		idx.flags[i].matched = true
	}
}

// linesWithID returns the lines that contain a provider ID. Several steps may share a line that has no key, because a
// hold and its capture often return the same ID. A line that has a key and is already matched is omitted, unless:
//   - the line is a failure with id in its ID column, except for a decline of one of several payments with that ID, or
//   - the line could be a return, and no step recorded it as its own payment.
//
// It returns nothing for the ID of a [batch].
func (idx *statementIndex) linesWithID(id string) []int32 {
	if id == "" {
		return nil
	}
	t := searchTokenOfID(id)
	if idx.batchOf(t) != nil {
		return nil
	}
	lines := idx.byID.find(t)
	for _, i := range idx.byMentionedID.find(t) {
		if idx.lines[i].Status != LinePaid { // A payment may be another step's, such as the capture of this hold.
			lines = append(lines, i)
		}
	}
	return slices.DeleteFunc(lines, func(i int32) bool {
		line, flags := idx.lines[i], idx.flags[i]
		ownFailure := line.Status != LinePaid && line.idEquals(id) &&
			(line.Status != LineDeclined || !idx.isSharedByKeys(t))
		mayReturn := line.Status != LinePaid && line.Status != LineDeclined && !flags.isRecordedBooking
		return flags.hasKey && flags.matched && !ownFailure && !mayReturn
	})
}

// linesReferencingPayments returns the lines, such as returns, that contain the ID of one of the payments in found.
func (idx *statementIndex) linesReferencingPayments(found []int32) (lines []int32) {
	seen := map[string]bool{}
	for _, i := range found {
		if line := idx.lines[i]; line.Status == LinePaid && !seen[line.ID] {
			seen[line.ID] = true
			lines = append(lines, idx.linesWithID(line.ID)...)
		}
	}
	// A payment that has a key belongs to the step that used the key, even if it shares an ID with this step's payment.
	return slices.DeleteFunc(lines, func(i int32) bool {
		return idx.lines[i].Status == LinePaid && idx.flags[i].hasKey
	})
}

// describeProblemLocations formats a problem followed by the places where it occurs. It returns nil if places is empty.
func describeProblemLocations(problem string, places []string) []string {
	const maxShown = 20
	if len(places) == 0 {
		return nil
	}
	return []string{problem + ": " + strings.Join(places[:min(len(places), maxShown)], ", ")}
}

// unclearLineProblems describes the lines that are relevant to a step but could not be interpreted. causes is set if
// the caller can resolve any of them by classifying more status values.
func (idx *statementIndex) unclearLineProblems() (problems []string, causes []error) {
	var cells, locations, badAmounts []string
	seen := map[string]bool{}
	unclassified := slices.Sorted(maps.Keys(idx.unclassified))
	for _, i := range unclassified {
		line := idx.lines[i]
		// The row was parsed as a title or footer, so it has no status cells for the caller to classify.
		if line.Status != lineUnclassified {
			locations = append(locations, line.location())
			continue
		}
		if line.metadata().hasBadAmount {
			badAmounts = append(badAmounts, line.location())
		}
		for cell := range strings.Lines(line.metadata().statusCells) {
			if !seen[cell] {
				seen[cell] = true
				cells = append(cells, fmt.Sprintf("%s (%s)", strings.TrimSpace(cell), line.location()))
			}
		}
	}
	slices.Sort(idx.conflicts)
	problems = slices.Concat(
		describeProblemLocations("the amount is not a plain number, such as 12.50; "+
			"check the file, or download it again", badAmounts),
		describeProblemLocations("classify as paid, declined, returned or ignored", cells),
		describeProblemLocations("these lines mention a payment but don't match the header; "+
			"ask the provider what they mean", locations),
		describeProblemLocations("these lines share an id or have none, so one may be a second payment or a return; "+
			"ask the provider, and see docs/runbooks.md#statement-lines-share-an-id", idx.conflicts),
		idx.batchProblems())
	if len(cells) > 0 {
		causes = append(idx.ignorableLines(unclassified), sentinel.ErrUnclassifiedLines)
	}
	return problems, causes
}

// unmatchedLines returns the lines that matched no step. Every line that may be a payment is unexplained, unless the
// caller has ignored it. A return without a key is unrelated if the payments in its file have keys, because all
// incoming money looks like that.
func (idx *statementIndex) unmatchedLines() (unexplained []Discrepancy, unrelated []StatementLine) {
	type booking struct{ reference, id string }
	seen := map[booking]bool{}
	inBatch, lacksKeys := idx.unclearBatchLines(), idx.filesWithoutKeys()
	for i, line := range idx.lines {
		// Declines, ignored lines, titles and footers are not payments, so they do not need a matching record.
		if idx.flags[i].matched || line.Status == LineDeclined || line.Status == LineIgnored ||
			line.Status == lineTitleOrFooter {
			continue
		}
		b := booking{strings.ToLower(line.Reference), normalizeID(line.ID)}
		switch {
		case inBatch[int32(i)]: // unclearLineProblems reports it.
		case !idx.flags[i].hasKey &&
			(line.metadata().hasIgnoredCell || line.Status == LineReturned && !lacksKeys[line.File]):
			unrelated = append(unrelated, line)
		case line.Status == lineUnclassified: // It may be a payment, so unclearLineProblems asks the caller.
			idx.unclassified[int32(i)] = true
		// Report each booking once, even if several exports contain it. Lines without an ID are always reported,
		// because each could be a separate booking.
		case line.ID == "" || !seen[b]:
			seen[b] = true
			unexplained = append(unexplained, Discrepancy{Kind: NoRecord, Lines: idx.lines[i : i+1 : i+1]})
		}
	}
	return unexplained, unrelated
}

// filesWithoutKeys returns the files that have no reference column, or in which most payments have no key.
func (idx *statementIndex) filesWithoutKeys() map[string]bool {
	files, keyedMinusOthers := map[string]bool{}, map[string]int{}
	for i, line := range idx.lines {
		if idx.flags[i].hasKey {
			keyedMinusOthers[line.File]++
		} else if line.Status == LinePaid {
			keyedMinusOthers[line.File]--
		}
		files[line.File] = keyedMinusOthers[line.File] < 0 || line.metadata().lacksReferences
	}
	return files
}
