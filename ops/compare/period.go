package compare

import (
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/optionaltime"
)

// This file handles the edges of the period that a provider's statement covers, for Run. A provider books a request up
// to MaxLatency late, and the attempts of one step can span days. So a payment near an edge may be in a neighboring
// statement, where this comparison cannot see it.
//
// The code assumes that a comparison runs every night, over a period of the same length that moves on by a day. It
// reports as problems the steps that no such run can check, and that makes the comparison inconclusive.

// oneDay is the time between two comparisons.
const oneDay = 24 * time.Hour

// coveredPeriod returns the period whose requests must all be in the statement, by the workers' clocks.
// It narrows the user's c.From and c.To, and is reported as c.result.From and To. A bound that the user left out is
// estimated from the steps that match a line of the statement. Both times are zero if no period is left.
func (c *statementComparer) coveredPeriod() (from, to time.Time) {
	from, to = c.From, c.To
	if from.IsZero() && !c.earliestEnd.IsZero() {
		from = c.earliestEnd.Add(c.MaxLatency) // The first line may be the late booking of an earlier period's request.
	}
	if to.IsZero() {
		to = c.latestStart
	}
	if from.IsZero() || to.IsZero() {
		return time.Time{}, time.Time{}
	}
	if to.After(c.now) {
		to = c.now
	}
	from = from.Add(c.maxClockSkew)
	to = to.Add(-c.MaxLatency - c.maxClockSkew)
	if !from.Before(to) {
		return time.Time{}, time.Time{}
	}
	return from, to
}

// uncoveredPeriodProblems says why the period is unfit to find missing payments, if it is. A step that is too recent to
// check is acceptable only if tomorrow's period will still reach back to it.
func (c *statementComparer) uncoveredPeriodProblems() []string {
	checked := c.result.To.Sub(c.result.From)
	switch {
	case c.From.IsZero() || c.To.IsZero():
		return []string{"a payment may be missing; say from when and to when the statement is complete"}
	case c.To.After(c.now.Add(c.maxClockSkew)):
		return []string{"the period has not ended, so no statement covers it; end it before the statement was made"}
	case checked == 0, checked < oneDay && c.result.Unchecked > 0:
		return []string{fmt.Sprintf("the period is too short to find each missing payment; "+
			"compare more than one past day plus the max latency of %v", c.MaxLatency)}
	// All records are newer than the period. That suggests wrong dates, unless all were imported after the fact.
	case !c.hasRecordBeforeEnd && c.result.InScope > c.result.Imported:
		return []string{"the period ends before the oldest record; check its dates"}
	case c.result.Unchecked > 0 && len(c.bookedSteps) == 0:
		return []string{fmt.Sprintf("nothing was checked, because no step has a line and all are recent; "+
			"compare again with a statement that ends more than %v later", c.MaxLatency)}
	}
	return nil
}

// periodBoundaryPayments collects the payments whose steps reach back before the period.
// An earlier statement may have paid them too.
type periodBoundaryPayments struct {
	possibleDuplicates []string  // the places of payments that may be second ones
	unbookedRecords    []string  // the records whose completed step has no line, and fits into no night's period
	beforePeriod       []string  // the places of recorded payments that belong into an earlier statement
	anyInPeriod        bool      // Some payment belongs into this period.
	suggestedFrom      time.Time // A statement from then on has all attempts of possibleDuplicates and unbookedRecords.
}

// endedBeforePeriod reports whether all requests of a step should have been booked before the period.
func (c *statementComparer) endedBeforePeriod(e *stepWithStatementLines) bool {
	return !e.endedAt.IsZero() && e.endedAt.Add(c.MaxLatency+c.maxClockSkew).Before(c.From)
}

// straddlesStatementPeriods reports whether no nightly comparison sees all attempts of a step: it began before this
// period, and was not yet over in the last period that included its beginning. If it paid twice, each comparison might
// see just one payment.
func (c *statementComparer) straddlesStatementPeriods(e *stepWithStatementLines) bool {
	if !e.firstAttemptAt.Before(c.From) || c.To.IsZero() {
		return false
	}
	back := c.From.Sub(e.firstAttemptAt).Truncate(oneDay) + oneDay
	return e.endedAt.Add(c.MaxLatency).After(c.To.Add(-back))
}

// checkPaymentAtPeriodStart takes a step's only payment in this statement, and notes whether an earlier statement may
// have a payment for that step too.
func (c *statementComparer) checkPaymentAtPeriodStart(e *stepWithStatementLines, paid StatementLine) {
	old := c.endedBeforePeriod(e)
	switch {
	// An old step's payment can appear again, such as when it settles. With both ids, compareStep can tell that from a
	// second payment.
	case old && paid.hasProviderID() && e.providerID != "":
		c.boundary.beforePeriod = append(c.boundary.beforePeriod, paid.location())
	// The step should have been booked before this period, or its retries span periods. An earlier statement may then
	// hold a first payment.
	case old, e.retried && c.straddlesStatementPeriods(e):
		c.boundary.possibleDuplicates = append(c.boundary.possibleDuplicates, paid.location())
		c.boundary.suggestedFrom = optionaltime.Earliest(c.boundary.suggestedFrom, e.firstAttemptAt)
	}
	c.boundary.anyInPeriod = c.boundary.anyInPeriod || !old
}

// checkMissingAtPeriodStart takes a completed step that began before the period and has no line (row of the statement).
// If no nightly comparison sees the whole step, none would report its payment as missing, so it notes a problem.
func (c *statementComparer) checkMissingAtPeriodStart(e *stepWithStatementLines) {
	due := e.endedAt.Add(c.MaxLatency).Before(c.To)
	if due && e.endedAt.After(c.From) && c.straddlesStatementPeriods(e) {
		c.boundary.unbookedRecords = append(c.boundary.unbookedRecords, e.key.String())
		c.boundary.suggestedFrom = optionaltime.Earliest(c.boundary.suggestedFrom, e.firstAttemptAt)
	}
}

func (p periodBoundaryPayments) describeProblems() []string {
	advice := "compare once with all statements from " + p.suggestedFrom.UTC().Format(time.DateOnly)
	slices.Sort(p.unbookedRecords)
	missing := describeProblemLocations("these payments may be missing, or be in an earlier statement; "+advice,
		p.unbookedRecords)
	slices.Sort(p.possibleDuplicates)
	slices.Sort(p.beforePeriod)
	if len(p.possibleDuplicates) > 0 || p.anyInPeriod {
		const why = "these may be second payments, because their steps also ran before the period; "
		return append(missing, describeProblemLocations(why+advice, p.possibleDuplicates)...)
	}
	return append(missing, describeProblemLocations("all payments are older than the period; "+
		"get that period's statement, "+
		"or raise the max latency if the provider books so late", p.beforePeriod)...)
}
