package compare

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file matches the lines of a provider's statement (its export of bookings, such as payments and returns) to
// claimonce's records, to find payments that are missing, made twice or unaccounted for.
//
// A record has a step for each call to the provider. A line belongs to a step if it has the id that the provider
// returned, or a downstream key of the step: an idempotency key that the step gave the provider. Those keys are hashes
// and are not stored, so the index derives each key that a step may have used, and looks it up.

// A line's Reference is the cell in which the provider shows our key, and its ID is the provider's own id. Its Status
// is paid, declined (this request failed), returned (a payment was taken back) or ignored (a fee, say). Otherwise it is
// a title or footer, or unclassified: the caller has not said what its status cells mean.

// statementIndex finds the lines of a statement by their downstream keys and ids, and remembers which lines have been
// matched to a step.
//
// Lines are named by their index. The indexes are sorted slices, which need a third of the memory of maps.
type statementIndex struct {
	lines             []StatementLine
	byKey, byID       linesBySearchToken
	byMentionedID     linesBySearchToken // the ids in a line's other cells
	flags             []lineMatchFlags
	anyLineHasKey     bool // At least one line has a key in its reference.
	unmatchedKeyLines int  // how many lines may have a key, and are not matched
	repeatedLines     int  // how many lines distinctBookings has left out

	unclassified map[int32]bool // the lines that concern a step, and have no status
	conflicts    []string       // pairs of lines that may be one booking or two
}

type lineMatchFlags struct {
	mayHaveKey        bool // Some cell has digits that can be a key.
	hasKey            bool // Its reference looks like a key, or it has the key of a step.
	matched           bool // It belongs to a known step.
	isRecordedBooking bool // It is the very booking that the step in its reference has recorded.
	mentionsID        bool // It is a payment that has a step's id in another cell than its own id.
}

type linesBySearchToken []tokenLinePair

type tokenLinePair struct {
	tag  searchToken
	line int32
}

func newStatementIndex(lines []StatementLine) *statementIndex {
	idx := &statementIndex{
		lines: lines, flags: make([]lineMatchFlags, len(lines)), unclassified: map[int32]bool{},
		byKey: make(linesBySearchToken, 0, len(lines)), byID: make(linesBySearchToken, 0, len(lines)),
	}
	for i, line := range lines {
		idx.addToIndexes(int32(i), line) // Two billion lines would not fit into memory.
	}
	for _, x := range []linesBySearchToken{idx.byKey, idx.byID, idx.byMentionedID} {
		slices.SortFunc(x, func(a, b tokenLinePair) int { return bytes.Compare(a.tag[:], b.tag[:]) })
	}
	return idx
}

func (idx *statementIndex) addToIndexes(at int32, line StatementLine) {
	keys, _ := extractKeyTokens(line.searchText())
	for _, key := range keys {
		idx.byKey = append(idx.byKey, tokenLinePair{key, at})
	}
	// An ignored line can be found by its key, but no step has to account for it.
	if line.Status == LineIgnored {
		return
	}
	if len(keys) > 0 {
		idx.flags[at] = lineMatchFlags{mayHaveKey: true, hasKey: containsDownstreamKey(line.Reference)}
		idx.anyLineHasKey = idx.anyLineHasKey || idx.flags[at].hasKey
		idx.unmatchedKeyLines++
	}
	if line.ID != "" {
		idx.byID = append(idx.byID, tokenLinePair{searchTokenOfID(line.ID), at})
	}
	// A payment with a key is found by that key. Any other line, such as a return, may name its payment only by an id
	// in its description.
	if line.Status != LinePaid || !idx.flags[at].hasKey {
		for _, id := range extractIDTokens(line.searchText()) {
			idx.byMentionedID = append(idx.byMentionedID, tokenLinePair{id, at})
		}
	}
}

func (l linesBySearchToken) find(t searchToken) (lines []int32) {
	i, _ := slices.BinarySearchFunc(l, t, func(e tokenLinePair, t searchToken) int {
		return bytes.Compare(e.tag[:], t[:])
	})
	for ; i < len(l) && l[i].tag == t; i++ {
		lines = append(lines, l[i].line)
	}
	return lines
}

// keyEpochAndGeneration holds the counters that are hashed into a downstream key. Raising one gives a retry a new key:
// generation when a reconciler makes the provider reject the old key, keyEpoch when an operator allows a retry, and
// stepEpoch when the provider has cached an error under the old key.
type keyEpochAndGeneration struct{ generation, keyEpoch, stepEpoch int }

// A keySearchRange says which keys to try beyond those that a record shows. The zero value adds none.
type keySearchRange struct {
	firstKeyEpoch   int
	extraIncrements int // how often the counters may have risen further, all together
}

// keySearchRanges returns the ranges to try if a record's counters are not known, as after a restore from a backup. The
// likeliest comes first. They derive 1, 35 and 20 keys for a step, so try each only while a line is unmatched.
func keySearchRanges() []keySearchRange {
	return []keySearchRange{
		{},
		{extraIncrements: rules.MaxLostKeyRotations},
		// A key that was imported after a restore jumps past the epochs above when it is retried. That is one
		// increment.
		{firstKeyEpoch: rules.MaxLostKeyRotations + 1, extraIncrements: rules.MaxLostKeyRotations - 1},
	}
}

// A lineKeyMatch is a line with a downstream key.
type lineKeyMatch struct {
	line int32
	// mentionOnly says that the line only mentions the step: it is ignored, or a payment under another key.
	mentionOnly bool
}

// directlyMatchedLines returns the lines that are about the step itself.
func directlyMatchedLines(matches []lineKeyMatch) (lines []int32) {
	for _, m := range matches {
		if !m.mentionOnly {
			lines = append(lines, m.line)
		}
	}
	return lines
}

// markLinesOfRecordedPayment notes which lines are a step's recorded booking.
// Those may name other steps, as the capture of a card payment names its authorization hold.
func (idx *statementIndex) markLinesOfRecordedPayment(matches []lineKeyMatch, id string) {
	for _, i := range directlyMatchedLines(matches) {
		line := idx.lines[i]
		// id is what the provider returned to the step. If either side has no id, a payment with the key must suffice.
		if line.idEquals(id) || line.Status == LinePaid && (id == "" || line.ID == "") {
			idx.flags[i].isRecordedBooking = true
		}
	}
}

// matchKeys calls matchKey for each key that a step may have used: with counters up to maxCounters, and as far beyond
// as s allows.
func (idx *statementIndex) matchKeys(
	key store.Key, step string, maxCounters keyEpochAndGeneration, s keySearchRange,
) (lines []lineKeyMatch) {
	forEachDownstreamKey(key, step, maxCounters, s, func(t searchToken) { lines = append(lines, idx.matchKey(t)...) })
	return lines
}

// mentionsRecord reports whether any line has a key or an id of a record's steps. It reads only the indexes, which
// never change, so any goroutine may call it at any time.
func (idx *statementIndex) mentionsRecord(rec *store.Record) (found bool) {
	check := func(key searchToken) { found = found || len(idx.byKey.find(key)) > 0 }
	for _, step := range stepsOf(rec) {
		forEachDownstreamKey(rec.Key, step.Name, keyEpochAndGenerationOf(rec, step), keySearchRange{}, check)
		if !found && step.ProviderID != "" {
			id := searchTokenOfID(step.ProviderID)
			found = len(idx.byID.find(id)) > 0 || len(idx.byMentionedID.find(id)) > 0
		}
	}
	return found
}

// forEachDownstreamKey derives the keys for matchKeys.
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

// matchKey returns the lines with a key in any cell, and marks as matched those that have it as their reference. The
// others stay open to other steps: the row of a refund often has the key of its charge too.
func (idx *statementIndex) matchKey(key searchToken) (matches []lineKeyMatch) {
	for _, i := range idx.byKey.find(key) {
		line := idx.lines[i]
		keys, hasKey := extractKeyTokens(line.Reference)
		inReference := slices.Contains(keys, key)
		// A fee, or a payment whose reference has another key, must not count as this step's payment.
		aside := line.Status == LineIgnored || line.Status == LinePaid && hasKey && !inReference
		if inReference && !aside {
			idx.flags[i].hasKey = true
			idx.markMatched(i)
		}
		matches = append(matches, lineKeyMatch{i, aside})
	}
	return matches
}

// markMatched notes that lines belong to a step. A line may carry several keys, so another step may have it too.
func (idx *statementIndex) markMatched(found ...int32) {
	for _, i := range found {
		if idx.flags[i].mayHaveKey && !idx.flags[i].matched {
			idx.unmatchedKeyLines--
		}
		idx.flags[i].matched = true
	}
}

// linesWithID returns the lines that name a provider's id. Steps may share a line without a key, because a hold and its
// capture often return the same id. A line that has a key and is already matched is left out, unless:
//   - it is a failure under this very id, or
//   - it may be a return, and is not the booking that its own step has recorded.
func (idx *statementIndex) linesWithID(id string) []int32 {
	if id == "" {
		return nil
	}
	t := searchTokenOfID(id)
	lines := idx.byID.find(t)
	for _, i := range idx.byMentionedID.find(t) {
		if idx.lines[i].Status == LinePaid { // It may be another step's payment, such as the capture of this hold.
			idx.flags[i].mentionsID = true
		} else {
			lines = append(lines, i)
		}
	}
	return slices.DeleteFunc(lines, func(i int32) bool {
		line, flags := idx.lines[i], idx.flags[i]
		ownFailure := line.Status != LinePaid && line.idEquals(id)
		mayReturn := line.Status != LinePaid && line.Status != LineDeclined && !flags.isRecordedBooking
		return flags.hasKey && flags.matched && !ownFailure && !mayReturn
	})
}

// linesReferencingPayments returns the lines that name the id of a found payment, such as its return.
func (idx *statementIndex) linesReferencingPayments(found []int32) (lines []int32) {
	for _, i := range found {
		if idx.lines[i].Status == LinePaid {
			lines = append(lines, idx.linesWithID(idx.lines[i].ID)...)
		}
	}
	// A payment with a key belongs to the step of that key, even if it shares an id with this one.
	return slices.DeleteFunc(lines, func(i int32) bool {
		return idx.lines[i].Status == LinePaid && idx.flags[i].hasKey
	})
}

// A stepPaymentSummary is what all lines of one step say together.
type stepPaymentSummary struct {
	paid   []StatementLine // one for each booking that no line cancels by its id
	failed []StatementLine // the declines and returns
	// the declines that are harmless only if they came before a retry with the same key
	ambiguousDeclines []StatementLine
	returned          bool // The step's payment was taken back, or may have been.
	unclassified      bool // A line has no status, so the other fields are empty.
}

// summarizePayments marks a step's lines as matched, and works out which payments still stand. It ignores their order,
// because some exports begin with the newest. retried says that the step may have sent one key twice, so that a decline
// can have come before its payment.
func (idx *statementIndex) summarizePayments(found []int32, retried bool) (o stepPaymentSummary) {
	idx.markMatched(found...)
	slices.Sort(found)
	var booked []StatementLine
	for _, i := range slices.Compact(found) {
		switch line := idx.lines[i]; line.Status { //nolint:exhaustive // Any other status is not understood.
		case LinePaid:
			booked = append(booked, line)
		case LineDeclined, LineReturned:
			o.failed = append(o.failed, line)
		default:
			idx.unclassified[i] = true
			o.unclassified = true
		}
	}
	if o.unclassified {
		return stepPaymentSummary{unclassified: true}
	}
	o.paid = idx.distinctBookings(booked)
	for _, failure := range o.failed {
		cancels := func(paid StatementLine) bool { return paid.hasProviderID() && failure.mentionsID(paid.ID) }
		mayCancel := func(paid StatementLine) bool { return !isDifferentAttempt(failure, paid, retried) }
		mayShareKey := func(paid StatementLine) bool { return !isDifferentAttempt(failure, paid, false) }
		switch {
		// The failure names a payment's id, so that payment no longer stands.
		case slices.ContainsFunc(booked, cancels):
			o.paid = slices.DeleteFunc(o.paid, cancels)
		// It names no payment here, but is a return, or a decline that cannot be put down to another attempt.
		case failure.Status == LineReturned || slices.ContainsFunc(booked, mayCancel):
			o.returned = true
		// Only the retry explains this decline. It may be the earlier attempt, or a later failure of the payment.
		case slices.ContainsFunc(booked, mayShareKey):
			o.ambiguousDeclines = append(o.ambiguousDeclines, failure)
		}
	}
	o.returned = o.returned || len(booked) > 0 && len(o.paid) == 0
	return o
}

// isDifferentAttempt reports whether a decline and a payment count as different attempts of their step, so that the
// decline does not undo the payment. They do if they have different keys, or if the step was retried and each has a
// provider's id. The caller must have ruled out that the decline names the payment's id.
func isDifferentAttempt(declined, paid StatementLine, retried bool) bool {
	bothKeyed := containsDownstreamKey(declined.Reference) && containsDownstreamKey(paid.Reference)
	return bothKeyed && !haveCommonKey(declined.searchText(), paid.Reference) ||
		retried && declined.hasProviderID() && paid.hasProviderID()
}

// distinctBookings returns one line for each booking.
// Overlapping exports repeat a booking, and so does a change of status.
func (idx *statementIndex) distinctBookings(booked []StatementLine) (lines []StatementLine) {
	for n, line := range booked {
		earlier := booked[:n]
		if !slices.ContainsFunc(earlier, line.isRepeatOf) {
			lines = append(lines, line)
			continue
		}
		idx.repeatedLines++
		if i := slices.IndexFunc(earlier, line.mayBeSeparateBooking); i >= 0 {
			idx.conflicts = append(idx.conflicts, earlier[i].location()+" and "+line.location())
		}
	}
	return lines
}

// isRepeatOf reports whether two payments of a step seem to be one booking.
func (l StatementLine) isRepeatOf(other StatementLine) bool {
	if l.hasProviderID() {
		return l.idEquals(other.ID)
	}
	// Without a provider's id, only an equal row of another export is a repeat. Equal rows of one export are two
	// payments. exportIndex is 0 for a line that the caller built, whose export is not known.
	return l.metadata().exportIndex > 0 && l.equals(other) && !l.isFromSameExport(other)
}

// mayBeSeparateBooking reports whether a line that seems to be a repeat may be another booking after all.
func (l StatementLine) mayBeSeparateBooking(other StatementLine) bool {
	switch {
	// Without an id, two payments on one day can give equal rows. Trust only a time of day, in different exports.
	case !l.hasProviderID():
		return l.equals(other) && (!l.metadata().hasTimeOfDay || l.isFromSameExport(other))
	case !l.idEquals(other.ID):
		return false
	// Id and status are the same. An overlap explains that only if the exports differ and the other cells do not.
	case l.metadata().statusCells == other.metadata().statusCells:
		return l.digest != other.digest || l.isFromSameExport(other)
	}
	// The statuses differ, as in pending and settled. One booking may gain ids that way, but none of its ids changes.
	return l.metadata().otherIDCount == other.metadata().otherIDCount && l.idDigest != other.idDigest
}

// equals reports whether two rows have the same content. digest is a hash of the cells besides Reference and ID.
func (l StatementLine) equals(other StatementLine) bool {
	return l.digest == other.digest && l.Reference == other.Reference && l.ID == other.ID
}

// isFromSameExport is true of two rows below one header.
func (l StatementLine) isFromSameExport(other StatementLine) bool {
	export := l.metadata().exportIndex
	return export > 0 && export == other.metadata().exportIndex && l.File == other.File && l.Number != other.Number
}

// isPaidTwice is a quick check for a step outside the tenant or operation being compared. It marks no line as matched.
// It looks for two distinct payments and no return. The caller need not have classified such a step's lines, so two
// unclassified lines with the same status text count as payments too.
func (idx *statementIndex) isPaidTwice(found []int32) bool {
	return !slices.ContainsFunc(found, func(i int32) bool { return idx.lines[i].Status == LineReturned }) &&
		slices.ContainsFunc(found, func(i int32) bool {
			return slices.ContainsFunc(found, func(j int32) bool {
				first, second := idx.lines[i], idx.lines[j]
				mayBePaid := first.Status == LinePaid ||
					first.Status == lineUnclassified && first.metadata().statusCells == second.metadata().statusCells
				return i < j && mayBePaid && first.Status == second.Status && !second.isRepeatOf(first)
			})
		})
}

// describeProblemLocations describes a problem, if it has any places.
func describeProblemLocations(problem string, places []string) []string {
	const maxShown = 20
	if len(places) == 0 {
		return nil
	}
	return []string{problem + ": " + strings.Join(places[:min(len(places), maxShown)], ", ")}
}

// unclearLineProblems describes the lines that concern a step, and whose meaning is unknown.
// unclassified reports whether the caller can classify any of them.
func (idx *statementIndex) unclearLineProblems() (problems []string, unclassified bool) {
	var cells, texts []string
	seen := map[string]bool{}
	for _, i := range slices.Sorted(maps.Keys(idx.unclassified)) {
		line := idx.lines[i]
		// The row was taken for a title or a footer, so it has no status cells that the caller could classify.
		if line.Status != lineUnclassified {
			texts = append(texts, line.location())
			continue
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
		describeProblemLocations("classify as paid, declined, returned or ignored", cells),
		describeProblemLocations("these lines name a payment, but don't fit the header; "+
			"ask the provider what they mean", texts),
		describeProblemLocations("these lines share an id or have none, so one may be a second payment or a return; "+
			"ask the provider, and see docs/runbooks.md#statement-lines-share-an-id", idx.conflicts))
	return problems, len(cells) > 0
}

// unmatchedLines returns the lines that no step has matched. A line without a key is unrelated: it may be a fee, or a
// payment by hand. But that holds only for a file that shows the keys of our payments. In any other file, the ids must
// explain every line, because a second payment has no key there either.
func (idx *statementIndex) unmatchedLines(
	showsKeys func(StatementLine) bool,
) (unexplained []Discrepancy, foreign []StatementLine) {
	type booking struct{ reference, id string }
	seen := map[booking]bool{}
	for i, line := range idx.lines {
		// Declines, ignored lines, titles and footers show no payment, so they need no record.
		if idx.flags[i].matched || line.Status == LineDeclined || line.Status == LineIgnored ||
			line.Status == lineTitleOrFooter {
			continue
		}
		this := booking{strings.ToLower(line.Reference), normalizeID(line.ID)}
		switch {
		case !idx.flags[i].hasKey && !idx.flags[i].mentionsID && showsKeys(line):
			foreign = append(foreign, line)
		// The line may be ours, but may not be a payment. unclearLineProblems asks the caller to classify it.
		case line.Status == lineUnclassified:
			idx.unclassified[int32(i)] = true
		// Report a booking once, even if exports repeat it. A line without an id may be another booking each time.
		case line.ID == "" || !seen[this]:
			seen[this] = true
			unexplained = append(unexplained, Discrepancy{Kind: NoRecord, Lines: idx.lines[i : i+1 : i+1]})
		}
	}
	return unexplained, foreign
}

// filesWithKeys returns the files in which a key can be told from other text, even without a matching record.
func (idx *statementIndex) filesWithKeys() map[string]bool {
	files := map[string]bool{}
	for i, line := range idx.lines {
		if idx.flags[i].hasKey && !files[line.File] && containsDownstreamKey(line.Reference) {
			files[line.File] = true
		}
	}
	return files
}
