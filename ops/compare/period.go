package compare

import (
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/std/optionaltime"
)

// This file handles the boundaries of the period that a statement covers. A provider can take up to MaxLatency to post
// a payment, and the attempts of one step can span days, so a payment near a boundary may be in an adjacent statement
// that this comparison cannot see.
//
// The code assumes that a comparison runs every night over a fixed-length window that advances by one day. Steps that
// none of these runs can check are reported as problems, which makes the comparison inconclusive.

// oneDay is the assumed interval between comparisons.
const oneDay = 24 * time.Hour

// coveredPeriod returns the period, according to the workers' clocks, for which every request must appear in the
// statement. It is c.From to c.To, narrowed to allow for latency and clock skew, and is reported in c.result. A bound
// that the caller omitted is estimated from the matched steps. Both times are zero if the resulting period is empty.
func (c *statementComparer) coveredPeriod() (from, to time.Time) {
	from, to = c.From, c.To
	if from.IsZero() && !c.earliestEnd.IsZero() {
		from = c.earliestEnd.Add(c.MaxLatency) // The first line may be a delayed payment from an earlier period.
	}
	if to.IsZero() {
		to = c.latestStart
	}
	if from.IsZero() || to.IsZero() {
		return time.Time{}, time.Time{}
	}
	to = optionaltime.Earliest(to, c.now)
	from = from.Add(c.maxClockSkew)
	to = to.Add(-c.MaxLatency - c.maxClockSkew)
	if !from.Before(to) {
		return time.Time{}, time.Time{}
	}
	return from, to
}

// uncoveredPeriodProblems returns the reason, if any, why the period is unsuitable for finding missing payments. A step
// that is too recent to check is acceptable only if tomorrow's period will still include it.
func (c *statementComparer) uncoveredPeriodProblems() []string {
	checked := c.result.To.Sub(c.result.From)
	switch {
	case c.From.IsZero() || c.To.IsZero():
		return []string{"a payment may be missing; specify the start and end of the period that the statement covers"}
	case c.To.After(c.now.Add(c.maxClockSkew)):
		return []string{"the period has not ended, so no statement covers it; " +
			"choose an end time before the statement was exported"}
	case checked == 0, checked < oneDay && c.result.Unchecked > 0:
		return []string{fmt.Sprintf("the period is too short to find every missing payment; "+
			"use a past period longer than one day plus the max latency of %v", c.MaxLatency)}
	// If every record was created after the period, the dates are probably wrong, unless the records were all imported.
	case !c.hasRecordBeforeEnd && c.result.InScope > c.result.Imported:
		return []string{"the period ends before the oldest record; check its dates"}
	case c.result.Unchecked > 0 && len(c.bookedSteps) == 0:
		return []string{fmt.Sprintf("nothing was checked because no step matches a line and all steps are too recent; "+
			"compare again with a statement that ends more than %v later", c.MaxLatency)}
	}
	return nil
}

// periodBoundaryPayments collects the payments whose steps began before the period. An earlier statement may also
// contain payments for those steps.
type periodBoundaryPayments struct {
	possibleDuplicates []string  // locations of payments that may duplicate one in an earlier statement
	unbookedRecords    []string  // records whose payment is either missing or in an earlier statement
	beforePeriod       []string  // locations of recorded payments that belong in an earlier statement
	anyInPeriod        bool      // whether any payment belongs in this period
	suggestedFrom      time.Time // period start needed to check possibleDuplicates and unbookedRecords
}

// endedBeforePeriod reports whether all of a step's requests should have been posted before the period began.
func (c *statementComparer) endedBeforePeriod(s *stepWithStatementLines) bool {
	return !s.EndedAt.IsZero() && s.EndedAt.Add(c.MaxLatency+c.maxClockSkew).Before(c.From)
}

// straddlesStatementPeriods reports whether a step's attempts are too far apart for any one nightly comparison to see
// them all: the step began before this period and had not finished by the end of the last period that included its
// start. If it paid twice, each comparison might see only one of the payments.
func (c *statementComparer) straddlesStatementPeriods(s *stepWithStatementLines) bool {
	if !s.FirstAttemptAt.Before(c.From) || c.To.IsZero() {
		return false
	}
	shift := c.From.Sub(s.FirstAttemptAt).Truncate(oneDay) + oneDay
	return s.EndedAt.Add(c.MaxLatency).After(c.To.Add(-shift))
}

// checkPaymentAtPeriodStart records whether an earlier statement may also contain a payment for step s. The paid
// argument is the step's only payment in this statement.
func (c *statementComparer) checkPaymentAtPeriodStart(s *stepWithStatementLines, paid StatementLine) {
	old := c.endedBeforePeriod(s)
	switch {
	// An old step's payment can appear again, for example when it settles. If both the line and the record have an ID,
	// compareStep can distinguish this from a duplicate payment.
	case old && paid.hasProviderID() && s.ProviderID != "":
		c.boundary.beforePeriod = append(c.boundary.beforePeriod, paid.location())
	// The step should have been booked before this period, or its retries span periods. In either case, an earlier
	// statement may already contain a payment for it.
	case old, s.Retried && c.straddlesStatementPeriods(s):
		c.boundary.possibleDuplicates = append(c.boundary.possibleDuplicates, paid.location())
		c.boundary.suggestedFrom = optionaltime.Earliest(c.boundary.suggestedFrom, s.FirstAttemptAt)
	}
	c.boundary.anyInPeriod = c.boundary.anyInPeriod || !old
}

// checkMissingAtPeriodStart handles a completed step that began before the period and has no statement line. It records
// a problem if no nightly comparison covers the whole step, because a missing payment would then go unreported.
func (c *statementComparer) checkMissingAtPeriodStart(s *stepWithStatementLines) {
	due := s.EndedAt.Add(c.MaxLatency).Before(c.To)
	if due && s.EndedAt.After(c.From) && c.straddlesStatementPeriods(s) {
		c.boundary.unbookedRecords = append(c.boundary.unbookedRecords, s.Key.String())
		c.boundary.suggestedFrom = optionaltime.Earliest(c.boundary.suggestedFrom, s.FirstAttemptAt)
	}
}

func (p periodBoundaryPayments) describeProblems() []string {
	advice := "run one comparison with all statements starting from " + p.suggestedFrom.UTC().Format(time.DateOnly)
	slices.Sort(p.unbookedRecords)
	missing := describeProblemLocations("these payments may be missing or may be in an earlier statement; "+advice,
		p.unbookedRecords)
	slices.Sort(p.possibleDuplicates)
	slices.Sort(p.beforePeriod)
	if len(p.possibleDuplicates) > 0 || p.anyInPeriod {
		const reason = "these may be duplicate payments because their steps also ran before the period; "
		return append(missing, describeProblemLocations(reason+advice, p.possibleDuplicates)...)
	}
	return append(missing, describeProblemLocations("all payments are older than the period; "+
		"get the statement for this period, "+
		"or raise the max latency if the provider posts payments this late", p.beforePeriod)...)
}
