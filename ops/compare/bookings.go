package compare

import (
	"fmt"
	"slices"
)

// This file determines how many payments the statement lines of one step describe, and which are still in effect. A
// runaway retry loop can give one step thousands of lines, so the code avoids comparing every pair of them.

// A stepPaymentSummary summarizes all the statement lines that belong to one step.
type stepPaymentSummary struct {
	paid   []StatementLine // one line per booking, excluding bookings whose ID appears in a decline or return
	failed []StatementLine // the declines and returns
	// ambiguousDeclines may refer either to an earlier attempt, which is harmless, or to the payment itself.
	ambiguousDeclines []StatementLine
	returned          bool // The step's payment was reversed, or may have been.
	unclassified      bool // At least one line is unclassified, so the other fields are empty.
}

// summarizePayments marks a step's lines as matched and determines which payments are still in effect. It ignores line
// order, because some exports list the newest first. retried indicates that the step may have sent the same key twice,
// in which case a decline may belong to an attempt that preceded the payment.
func (idx *statementIndex) summarizePayments(found []int32, retried bool) (summary stepPaymentSummary) {
	idx.markMatched(found...)
	slices.Sort(found)
	var booked []StatementLine
	for _, i := range slices.Compact(found) {
		switch line := idx.lines[i]; line.Status { //nolint:exhaustive // Other statuses count as unclassified.
		case LinePaid:
			booked = append(booked, line)
		case LineDeclined, LineReturned:
			summary.failed = append(summary.failed, line)
		default:
			idx.unclassified[i] = true
			summary.unclassified = true
		}
	}
	if summary.unclassified {
		return stepPaymentSummary{unclassified: true}
	}
	summary.paid = idx.distinctBookings(booked)
	if len(summary.failed) > 0 {
		summary.applyFailures(booked, retried)
	}
	return summary
}

// applyFailures determines what the step's declines and returns mean for its payments, which are the booked lines.
func (s *stepPaymentSummary) applyFailures(booked []StatementLine, retried bool) {
	canceled := map[searchToken]bool{} // has an entry for the ID of every payment
	for _, paid := range booked {
		if paid.hasProviderID() {
			canceled[searchTokenOfID(paid.ID)] = false
		}
	}
	attempts := onePerAttempt(booked)
	for _, failure := range s.failed {
		cancels := false
		for _, id := range append(extractIDTokens(failure.searchText()), searchTokenOfID(failure.ID)) {
			if _, isPayment := canceled[id]; isPayment {
				canceled[id], cancels = true, true
			}
		}
		mayCancel := func(paid StatementLine) bool { return !isDifferentAttempt(failure, paid, retried) }
		mayShareKey := func(paid StatementLine) bool { return !isDifferentAttempt(failure, paid, false) }
		switch {
		case cancels: // The failure contains a payment's ID, so it affects no other payment.
		// Even without a matching ID, assume that the payment was reversed if the line is a return, or is a decline
		// that no other attempt explains.
		case failure.Status == LineReturned || slices.ContainsFunc(attempts, mayCancel):
			s.returned = true
		// The step was retried, so the decline is ambiguous: either an earlier attempt was declined, or the payment was
		// accepted and failed later.
		case slices.ContainsFunc(attempts, mayShareKey):
			s.ambiguousDeclines = append(s.ambiguousDeclines, failure)
		}
	}
	s.paid = slices.DeleteFunc(s.paid, func(paid StatementLine) bool {
		return paid.hasProviderID() && canceled[searchTokenOfID(paid.ID)]
	})
	s.returned = s.returned || len(booked) > 0 && len(s.paid) == 0
}

// onePerAttempt omits the payments that [isDifferentAttempt] can't tell apart from an earlier one.
func onePerAttempt(booked []StatementLine) []StatementLine {
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(booked), func(paid StatementLine) bool {
		keys, likely := extractKeyTokens(paid.Reference)
		attempt := fmt.Sprint(keys, likely, paid.hasProviderID())
		repeated := seen[attempt]
		seen[attempt] = true
		return repeated
	})
}

// isDifferentAttempt reports whether a decline and a payment belong to different attempts of a step, in which case the
// decline does not cancel the payment. That is true if they have different keys, or if the step was retried and both
// have a provider ID. The caller must first check that the decline does not contain the payment's ID.
func isDifferentAttempt(declined, paid StatementLine, retried bool) bool {
	bothKeyed := containsDownstreamKey(declined.Reference) && containsDownstreamKey(paid.Reference)
	return bothKeyed && !haveCommonKey(declined.searchText(), paid.Reference) ||
		retried && declined.hasProviderID() && paid.hasProviderID()
}

// distinctBookings returns one line per booking. A booking can appear more than once if exports overlap or its status
// changes. Lines that may be either one booking or two count as one, and are reported as a conflict.
func (idx *statementIndex) distinctBookings(booked []StatementLine) (lines []StatementLine) {
	if len(booked) < 2 {
		return booked
	}
	alike := map[bookingIdentity][]StatementLine{}
	inConflict := map[bookingIdentity]bool{}
	for _, line := range booked {
		identity := line.identity()
		earlier := alike[identity]
		alike[identity] = append(earlier, line)
		// The lines of an export are adjacent, so if any earlier line is from another export, the first one is.
		if len(earlier) == 0 || !line.isRepeatOf(earlier[0]) {
			lines = append(lines, line)
			continue
		}
		idx.repeatedLines++
		if inConflict[identity] {
			continue
		}
		if i := slices.IndexFunc(earlier, line.mayBeSeparateBooking); i >= 0 {
			inConflict[identity] = true
			idx.addConflict(earlier[i], line)
		}
	}
	if len(lines) == 1 || hasTwoInOneExport(booked) || !mayBeStagesOfOneBooking(lines) {
		return lines
	}
	idx.addConflict(lines[0], lines[1])
	// Keep the line with an ID, if there is one, so that it can be checked against the record and the returns.
	i := max(slices.IndexFunc(lines, StatementLine.hasProviderID), 0)
	return lines[i : i+1]
}

func (idx *statementIndex) addConflict(a, b StatementLine) {
	idx.conflicts = append(idx.conflicts, a.location()+" and "+b.location())
}

// A bookingIdentity is the same for two lines if one can be a repeat of the other.
type bookingIdentity struct {
	id, reference string
	digest        uint32
}

func (l StatementLine) identity() bookingIdentity {
	if l.hasProviderID() {
		return bookingIdentity{id: normalizeID(l.ID)}
	}
	return bookingIdentity{l.ID, l.Reference, l.digest}
}

// hasTwoInOneExport reports whether a single export lists two different bookings.
func hasTwoInOneExport(booked []StatementLine) bool {
	for i, line := range booked[1:] {
		if line.isFromSameExport(booked[i]) && !line.isRepeatOf(booked[i]) {
			return true
		}
	}
	return false
}

// mayBeStagesOfOneBooking reports whether lines from different exports could show one booking at different times, such
// as pending and then booked. They could not if two of them have different keys or IDs, or differ only in their digits,
// because a row with the same words on another date is another payment. The status alone would not do, because a bank
// may show the stage in a column that the caller did not classify.
func mayBeStagesOfOneBooking(lines []StatementLine) bool {
	type stage struct {
		hasID bool
		words [3]byte
	}
	seen := map[stage]bool{}
	for _, line := range lines {
		s := stage{hasID: line.hasProviderID()}
		if !s.hasID {
			s.words = line.partDigest
		}
		if seen[s] || line.metadata().exportIndex == 0 || isDifferentAttempt(line, lines[0], false) {
			return false
		}
		seen[s] = true
	}
	return true
}

// isRepeatOf reports whether two payment lines for the same step appear to be the same booking.
func (l StatementLine) isRepeatOf(other StatementLine) bool {
	if l.hasProviderID() {
		return l.idEquals(other.ID)
	}
	// Without a provider ID, only an identical row from a different export is a repeat; identical rows within one
	// export are separate payments. exportIndex is 0 for lines built by the caller, whose export is unknown.
	return l.metadata().exportIndex > 0 && l.equals(other) && !l.isFromSameExport(other)
}

// mayBeSeparateBooking reports whether a line that looks like a repeat of other could in fact be a separate booking.
func (l StatementLine) mayBeSeparateBooking(other StatementLine) bool {
	switch {
	// Without an ID, two payments on the same day can produce identical rows. Treat them as one booking only if they
	// include a time of day and come from different exports.
	case !l.hasProviderID():
		return l.equals(other) && (!l.metadata().hasTimeOfDay || l.isFromSameExport(other))
	case !l.idEquals(other.ID):
		return false
	// The ID and status both match. Overlapping exports explain that only if the rows come from different exports and
	// their other cells match too.
	case l.metadata().statusCells == other.metadata().statusCells:
		return l.digest != other.digest || l.isFromSameExport(other)
	}
	// The statuses differ, for example pending and settled. A status change can add IDs to a booking but never alters
	// existing ones, so rows with the same number of IDs but different values may be separate bookings.
	return l.metadata().otherIDCount == other.metadata().otherIDCount && l.partDigest != other.partDigest
}

// equals reports whether two rows have the same content. The digest covers the cells other than Reference and ID.
func (l StatementLine) equals(other StatementLine) bool {
	return l.digest == other.digest && l.Reference == other.Reference && l.ID == other.ID
}

// isFromSameExport reports whether l and other are distinct rows under the same header in the same file.
func (l StatementLine) isFromSameExport(other StatementLine) bool {
	export := l.metadata().exportIndex
	return export > 0 && export == other.metadata().exportIndex && l.File == other.File && l.Number != other.Number
}

// isPaidTwice reports whether found contains two distinct payments and no return, without marking any line as matched.
// It is a quick check for steps outside the tenant or operation being compared. The caller is not required to classify
// those steps' lines, so two unclassified lines with the same status text also count as payments.
func (idx *statementIndex) isPaidTwice(found []int32) bool {
	slices.Sort(found)
	previous := map[string]StatementLine{} // the last payment, or the last unclassified line with the given status text
	twice := false
	for _, i := range slices.Compact(found) {
		line, statusText := idx.lines[i], ""
		switch line.Status { //nolint:exhaustive // Other statuses say nothing about a second payment.
		case LineReturned:
			return false
		case lineUnclassified:
			statusText = line.metadata().statusCells
		case LinePaid:
		default:
			continue
		}
		other, ok := previous[statusText]
		twice = twice || ok && !line.isRepeatOf(other)
		previous[statusText] = line
	}
	return twice
}
